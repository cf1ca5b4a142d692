// Marks a bucket that anyone can use. The marks of a page share their requests.
import type { JSX } from "preact";
import { type Values, get, useQuery } from "../api";

/** Null if S3 does not tell the user. */
type Verdicts = Record<string, boolean | null>;

/** The manager's limit for one request. */
const BUCKETS_MAX = 50;

let batch: { buckets: string[]; reply: Promise<Verdicts> } | undefined;

function load(route: string, { bucket = "" }: Values): Promise<Verdicts> {
  if (!batch || batch.buckets.length === BUCKETS_MAX) {
    const buckets: string[] = [];
    const reply = new Promise((resolve) => window.setTimeout(resolve, 20)).then(() => {
      if (batch?.buckets === buckets) batch = undefined;
      return get<Verdicts>(route, { buckets: buckets.join(",") });
    });
    batch = { buckets, reply };
  }
  batch.buckets.push(bucket);
  return batch.reply;
}

export function PublicMark({ bucket }: { bucket: string }): JSX.Element | null {
  const { data, error } = useQuery<Verdicts>("/s3/public", { bucket }, 30_000, load);
  if (data?.[bucket] === true) return <span class="badge small degraded mark" data-public={bucket} title="Its policy or ACL grants access to everyone">public</span>;
  if (error === undefined && data?.[bucket] !== null) return null;
  return <span class="badge small unknown mark" title={error ?? "S3 does not tell you whether the bucket is public"}>access unknown</span>;
}
