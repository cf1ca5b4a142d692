// The last step of a dialog that uploads or deletes many objects: progress, failures, and the buttons to stop and retry.
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { CHANGED } from "./api";
import { bytes, plural } from "./format.js";
import { type Tally, type Transfer, run, totalSize } from "./transfer";

const FAILURES_SHOWN_MAX = 100;

type Phase = "running" | "stopping" | "ended";

function Failures({ failures }: Pick<Tally, "failures">): JSX.Element {
  const hidden = failures.length - FAILURES_SHOWN_MAX;
  return (
    <div class="failures" role="alert">
      <b>{plural(failures.length, "object")} failed</b>
      <ul>
        {failures.slice(0, FAILURES_SHOWN_MAX).map(({ item, error }) => <li key={item.key}><code><bdi>{item.key}</bdi></code> {error}</li>)}
        {hidden > 0 && <li>… and {plural(hidden, "other")}</li>}
      </ul>
    </div>
  );
}

/** Escape must not end a transfer, and leaving the page needs a confirmation. */
function useGuard(isActive: boolean): void {
  useEffect(() => {
    if (!isActive) return;
    const guard = (event: Event): void => {
      if (!(event instanceof KeyboardEvent) || event.key === "Escape") event.preventDefault();
    };
    window.addEventListener("keydown", guard);
    window.addEventListener("beforeunload", guard);
    return () => {
      window.removeEventListener("keydown", guard);
      window.removeEventListener("beforeunload", guard);
    };
  }, [isActive]);
}

export function Progress({ transfer, close }: { transfer: Transfer; close: () => void }): JSX.Element {
  const [{ done, bytes: bytesDone, failures }, setTally] = useState<Tally>({ done: [], bytes: 0, failures: [] });
  const [phase, setPhase] = useState<Phase>("running");
  const controller = useRef<AbortController>(null);
  const start = (): void => {
    controller.current = new AbortController();
    setPhase("running");
    void run(transfer, done, controller.current.signal, setTally).then(() => {
      setPhase("ended");
      document.dispatchEvent(new Event(CHANGED));
    });
  };
  const stop = (): void => {
    controller.current?.abort();
    setPhase("stopping");
  };
  useEffect(() => {
    start();
    return () => controller.current?.abort();
  }, []);
  useGuard(phase !== "ended");

  const { items, verb } = transfer;
  const size = totalSize(items);
  const left = items.length - done.length;
  const isStopped = phase === "ended" && left > failures.length;
  const share = verb === "uploaded" && size > 0 ? bytesDone / size : done.length / items.length;
  return (
    <div class="progress" data-phase={phase}>
      <progress value={share} aria-label="Progress" />
      <div class="effect" role="status">
        {done.length.toLocaleString("en")} of {plural(items.length, "object")} {verb} ({bytes(bytesDone)} of {bytes(size)}).
        {phase === "stopping" && " Waiting for the running requests …"}{isStopped && " Stopped."}
      </div>
      {failures.length > 0 && <Failures failures={failures} />}
      <div class="buttons">
        {phase === "ended"
          ? <button key="close" type="button" class="plain" onClick={close}>Close</button>
          : <button key="stop" type="button" data-button="stop" disabled={phase === "stopping"} onClick={stop}>Stop</button>}
        {phase === "ended" && left > 0 && <button type="button" data-button="retry" onClick={start}>{isStopped ? "Continue" : "Retry"} ({left.toLocaleString("en")})</button>}
      </div>
    </div>
  );
}
