// Marks data that is no longer current.
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { age } from "./format.js";

/** The current time, which renders the component again every second. */
export function useNow(): number {
  const [, setTick] = useState(0);
  useEffect(() => {
    const timer = window.setInterval(() => { setTick((tick) => tick + 1); }, 1000);
    return () => { window.clearInterval(timer); };
  }, []);
  return Date.now();
}

export function Stale({ ageMs, cause, id }: { ageMs: number; cause: string; id?: string }): JSX.Element {
  return <p class="stale-note" id={id} role="status"><b>Stale: last updated {age(ageMs)} ago.</b> {cause}</p>;
}
