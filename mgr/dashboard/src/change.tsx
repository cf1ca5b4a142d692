// Changes to the cluster. Each is a dialog that shows the effect first, and applies it on a second step.
import { type ComponentChildren, type JSX, createContext } from "preact";
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { CHANGED, messageOf } from "./api";
import { Progress } from "./progress";
import type { Transfer } from "./transfer";

export interface Field<Name extends string> {
  name: Name;
  label: string;
  value?: string;
  hint?: string;
  /** Makes the field a selection. */
  choices?: string[];
  optional?: boolean;
  /** A line of text by default. */
  kind?: "file" | "folder" | "password" | "text";
  /** The height of a text. */
  rows?: number;
  /** Shares its row with the next field. */
  half?: boolean;
}

/** What the dialog shows after a change. */
export interface Outcome {
  message: string;
  details?: ComponentChildren;
}

export interface Change<Name extends string = string> {
  title: string;
  fields?: Field<Name>[];
  /** Whether the change destroys data. */
  danger?: boolean;
  /** `closed` aborts when the user closes the dialog. */
  effect(values: Record<Name, string>, files: File[], closed: AbortSignal): ComponentChildren | Promise<ComponentChildren>;
  /** The dialog runs a transfer, and shows its progress. */
  apply(values: Record<Name, string>): Promise<Outcome | Transfer>;
}

/** Opens the dialog. Absent for read-only users, who see no buttons. */
export const OpenChange = createContext<((change: Change) => void) | undefined>(undefined);

export function Action<Name extends string>({ label, ...change }: Change<Name> & { label: string }): JSX.Element | null {
  const open = useContext(OpenChange);
  if (!open) return null;
  const click = (): void => {
    open(change);
  };
  return <button type="button" class={change.danger ? "action destructive" : "action"} data-action={label} onClick={click}>{label}</button>;
}

/** A value that the user takes away, such as a new key. */
export function Copyable({ label, text }: { label: string; text: string }): JSX.Element {
  const input = useRef<HTMLInputElement>(null);
  const [isCopied, setCopied] = useState(false);
  const copy = (): void => {
    input.current?.select();
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- navigator.clipboard exists only with HTTPS.
    setCopied(document.execCommand("copy"));
  };
  return (
    <label class="copyable">
      {label}
      <input ref={input} value={text} readOnly data-copyable={label} />
      <button type="button" class="action" onClick={copy}>{isCopied ? "Copied" : "Copy"}</button>
    </label>
  );
}

function Input({ field }: { field: Field<string> }): JSX.Element {
  const { name, value, choices, optional, kind, rows, hint } = field;
  if (choices) {
    return <select name={name} required={!optional}>{choices.map((choice) => <option key={choice} value={choice}>{choice}</option>)}</select>;
  }
  const common = { name, defaultValue: value, placeholder: hint, required: !optional, spellcheck: false };
  if (kind === "text") return <textarea {...common} rows={rows} />;
  if (kind === "folder") return <input {...common} type="file" {...{ webkitdirectory: true }} />;
  if (kind === "file") return <input {...common} type="file" multiple />;
  if (kind === "password") return <input {...common} type="password" autocomplete="new-password" />;
  return <input {...common} type="text" autocomplete="off" />;
}

type Step =
  | { name: "edit" }
  | { name: "confirm"; effect: ComponentChildren }
  | { name: "transfer"; transfer: Transfer }
  | { name: "done"; outcome: Outcome };

export function Dialog({ change, close }: { change: Change; close: () => void }): JSX.Element {
  const [dialog, form] = [useRef<HTMLDialogElement>(null), useRef<HTMLFormElement>(null)];
  const [step, setStep] = useState<Step>({ name: "edit" });
  const [error, setError] = useState("");
  const [isBusy, setBusy] = useState(false);
  const [closed] = useState(() => new AbortController());

  async function advance(): Promise<void> {
    const entries = [...new FormData(form.current ?? undefined)];
    const values = Object.fromEntries(entries.map(([name, value]) => [name, typeof value === "string" ? value : value.name]));
    const files = [...form.current?.querySelectorAll("input") ?? []].flatMap((input) => [...input.files ?? []]);
    setBusy(true);
    setError("");
    try {
      if (step.name === "edit") {
        setStep({ name: "confirm", effect: await change.effect(values, files, closed.signal) });
      } else {
        const result = await change.apply(values);
        setStep("items" in result ? { name: "transfer", transfer: result } : { name: "done", outcome: result });
      }
    } catch (failure) {
      setError(messageOf(failure));
    }
    // A change that has failed may have done a part of its work.
    if (step.name === "confirm") document.dispatchEvent(new Event(CHANGED));
    setBusy(false);
  }

  useEffect(() => {
    dialog.current?.showModal();
    if (!change.fields) void advance();
    return () => { closed.abort(); };
  }, []);
  const submit = (event: Event): void => {
    event.preventDefault();
    if (step.name !== "done") void advance();
  };
  const edit = (): void => {
    setStep({ name: "edit" });
  };
  const isConfirming = step.name === "confirm";
  return (
    <dialog ref={dialog} class="card" onClose={close} data-step={step.name} aria-label={change.title}>
      <h3>{change.title}</h3>
      {step.name === "transfer" && <Progress transfer={step.transfer} close={close} />}
      {step.name !== "transfer" && <form ref={form} onSubmit={submit} onInput={edit}>
        <fieldset disabled={isBusy} hidden={step.name === "done"}>
          {change.fields?.map((field) => <label key={field.name} class={field.half ? "short" : ""}>{field.label}<Input field={field} /></label>)}
        </fieldset>
        {isConfirming && <div class="effect">{step.effect}</div>}
        {isBusy && <p class="hint" role="status">Working …</p>}
        {step.name === "done" && <><div class="effect" role="status">{step.outcome.message || "Done."}</div>{step.outcome.details}</>}
        {error && <p class="refusal" role="alert">{error}</p>}
        <div class="buttons">
          <button type="button" class="plain" onClick={close}>{step.name === "done" ? "Close" : "Cancel"}</button>
          {step.name !== "done" && (
            <button type="submit" class={isConfirming && change.danger ? "danger" : ""} disabled={isBusy}>
              {isConfirming ? "Apply" : "Show effect"}
            </button>
          )}
        </div>
      </form>}
    </dialog>
  );
}
