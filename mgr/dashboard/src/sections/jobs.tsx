// Backup and snapshot jobs.
import type { JSX } from "preact";
import { path, post, useQuery } from "../api";
import { Action } from "../change";
import { bytes } from "../format.js";
import { Card } from "../parts.jsx";
import { type Column, Loaded, Table, date } from "../table";

/** A job whose record cannot be read has only a name, a state and an error. */
interface Job {
  name: string;
  state: string;
  error?: string;
  kind?: string;
  overdue?: boolean;
  arguments?: { sources?: string[]; remote?: string };
  worker?: string | null;
  progress?: { done: number; total: number } | null;
  next_run_ms?: number | null;
  last_success_ms?: number | null;
  last_result?: { message: string } | null;
}

const time = (milliseconds?: number | null): string => (milliseconds ? date(milliseconds) : "–");

function progress({ progress: counts, worker }: Job): string {
  if (!counts || !worker) return "–";
  const total = Math.max(counts.done, counts.total);
  return `${total > 0 ? `${bytes(counts.done)} of ${bytes(total)} ` : ""}on ${worker}`;
}

/** The jobs of one kind, or all. `more` adds buttons to a job's row. */
export function JobTable({ kind, empty, more }: { kind?: string; empty: string; more?: (name: string) => JSX.Element }): JSX.Element {
  const second: Column<Job> = kind ? ["Remote", (job) => job.arguments?.remote] : ["Kind", (job) => job.kind ?? "–"];
  return (
    <Loaded query={useQuery<Job[]>("/jobs", {}, 5000)}>{(jobs) => (
      <Table rows={jobs.filter((job) => !kind || job.kind === kind)} empty={empty} columns={[
        ["Name", (job) => job.name],
        second,
        ["Sources", (job) => job.arguments?.sources?.map((source) => <div key={source}>{source}</div>)],
        ["State", (job) => (job.overdue ? <strong>{job.state}, overdue</strong> : job.state)],
        ["Progress", progress],
        ["Last success", (job) => time(job.last_success_ms), undefined, (job) => job.last_success_ms],
        ["Next run", (job) => time(job.next_run_ms), undefined, (job) => job.next_run_ms],
        ["Last result", (job) => job.error ?? job.last_result?.message ?? "–", "text"],
        ["", (job) => <><Changes job={job} />{more?.(job.name)}</>, "number"],
      ]} />
    )}</Loaded>
  );
}

export function Jobs(): JSX.Element {
  return <Card id="jobs" title="Jobs" wide><JobTable empty="No jobs. Create one with ika backup schedule or ika schedule snapshot." /></Card>;
}

function Changes({ job: { name, state } }: { job: Job }): JSX.Element {
  const action = (label: string, verb: string, effect: string): JSX.Element => (
    <Action label={label} title={`${label}: ${name}`} effect={() => effect} apply={() => post(path`/jobs/${name}/${verb}`)} />
  );
  if (state === "paused") return action("Resume", "resume", "The job runs again. If it has missed a due time, it runs at once.");
  return (
    <>
      {state !== "running" && action("Run now", "run", "A worker runs the job at once. Its later due times do not change.")}
      {state !== "done" && action("Pause", "pause", "The current run stops, and none starts until the job is resumed.")}
    </>
  );
}
