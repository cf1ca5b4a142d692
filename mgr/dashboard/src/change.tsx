// Changes to the cluster. Each is a dialog that shows the effect first, and applies it on a second step.
import { type ComponentChildren, type JSX, createContext } from "preact";
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { CHANGED, type Reply, messageOf } from "./api";

export interface Field<Name extends string> {
  name: Name;
  label: string;
  value?: string;
  hint?: string;
  /** Makes the field a selection. */
  choices?: string[];
  optional?: boolean;
  file?: boolean;
}

export interface Change<Name extends string = string> {
  title: string;
  fields?: Field<Name>[];
  /** Whether the change destroys data. */
  danger?: boolean;
  effect(values: Record<Name, string>, file?: File): ComponentChildren | Promise<ComponentChildren>;
  apply(values: Record<Name, string>, file?: File): Promise<Reply>;
}

/** Opens the dialog. Absent for read-only users, who see no buttons. */
export const OpenChange = createContext<((change: Change) => void) | undefined>(undefined);

export function Action<Name extends string>({ label, ...change }: Change<Name> & { label: string }): JSX.Element | null {
  const open = useContext(OpenChange);
  if (!open) return null;
  const click = (): void => {
    open(change);
  };
  return <button type="button" class="action" data-action={label} onClick={click}>{label}</button>;
}

function Input({ field }: { field: Field<string> }): JSX.Element {
  const { name, value, choices, optional, file, hint } = field;
  if (choices) {
    return <select name={name} required={!optional}>{choices.map((choice) => <option key={choice} value={choice}>{choice}</option>)}</select>;
  }
  return <input name={name} type={file ? "file" : "text"} defaultValue={value} placeholder={hint} required={!optional} autocomplete="off" />;
}

type Step = { name: "edit" } | { name: "confirm"; effect: ComponentChildren } | { name: "done"; message: string };

export function Dialog({ change, close }: { change: Change; close: () => void }): JSX.Element {
  const [dialog, form] = [useRef<HTMLDialogElement>(null), useRef<HTMLFormElement>(null)];
  const [step, setStep] = useState<Step>({ name: "edit" });
  const [error, setError] = useState("");
  const [isBusy, setBusy] = useState(false);

  async function advance(): Promise<void> {
    const entries = [...new FormData(form.current ?? undefined)];
    const values = Object.fromEntries(entries.map(([name, value]) => [name, typeof value === "string" ? value : value.name]));
    const file = entries.map(([, value]) => value).find((value) => value instanceof File);
    setBusy(true);
    setError("");
    try {
      if (step.name === "edit") {
        setStep({ name: "confirm", effect: await change.effect(values, file) });
      } else {
        setStep({ name: "done", message: (await change.apply(values, file)).message || "Done." });
        document.dispatchEvent(new Event(CHANGED));
      }
    } catch (failure) {
      setError(messageOf(failure));
    }
    setBusy(false);
  }

  useEffect(() => {
    dialog.current?.showModal();
    if (!change.fields) void advance();
  }, []);
  const submit = (event: Event): void => {
    event.preventDefault();
    void advance();
  };
  const edit = (): void => {
    setStep({ name: "edit" });
  };
  const isConfirming = step.name === "confirm";
  return (
    <dialog ref={dialog} class="card" onClose={close} data-step={step.name} aria-label={change.title}>
      <form ref={form} onSubmit={submit} onInput={edit}>
        <h3>{change.title}</h3>
        <fieldset disabled={isBusy || step.name === "done"}>
          {change.fields?.map((field) => <label key={field.name}>{field.label}<Input field={field} /></label>)}
        </fieldset>
        {isConfirming && <div class="effect">{step.effect}</div>}
        {step.name === "done" && <div class="effect" role="status">{step.message}</div>}
        {error && <p class="refusal" role="alert">{error}</p>}
        <div class="buttons">
          <button type="button" class="plain" onClick={close}>{step.name === "done" ? "Close" : "Cancel"}</button>
          {step.name !== "done" && (
            <button type="submit" class={isConfirming && change.danger ? "danger" : ""} disabled={isBusy}>
              {isConfirming ? "Apply" : "Show effect"}
            </button>
          )}
        </div>
      </form>
    </dialog>
  );
}
