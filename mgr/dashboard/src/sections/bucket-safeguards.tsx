// A bucket's quota, default encryption, object lock and replication.
import type { JSX } from "preact";
import { path, post, useQuery } from "../api";
import { Action } from "../change";
import { age, bytes, percent, plural, whole } from "../format.js";
import { Card, Meter } from "../parts.jsx";
import { Loaded, Table } from "../table";
import { type Filtered, scope } from "./rule-scope";

interface Limits {
  max_size: number | null;
  size: number;
  max_objects: number | null;
  num_objects: number;
}

const badge = (mood: string, text: string): JSX.Element => <span class={`badge small ${mood}`}>{text}</span>;

function use(label: string, used: number, limit: number | null, format: (value: number) => string): JSX.Element {
  return (
    <>
      <dt>{label}</dt>
      <dd>{limit === null ? <>{format(used)} <em>no limit</em></> : <><Meter part={used} whole={limit} label={percent(used, limit)} />{format(used)} of {format(limit)}</>}</dd>
    </>
  );
}

export function Quota({ bucket, isAdmin }: { bucket: string; isAdmin: boolean }): JSX.Element {
  const route = path`/s3/buckets/${bucket}/quota`;
  const set = (
    <Action
      label="Set quota"
      title={`Quota of ${bucket}`}
      fields={[
        { name: "max_size", label: "Size, such as 100G or none", hint: "unchanged", optional: true, half: true },
        { name: "max_objects", label: "Objects, or none", hint: "unchanged", optional: true, half: true },
      ]}
      effect={() => "Uploads beyond the quota fail with QuotaExceeded. Old versions and unfinished uploads count. Nothing is deleted."}
      apply={(values) => post(route, values)}
    />
  );
  return (
    <Card id="s3-quota" title="Quota" note={isAdmin && set}>
      <Loaded query={useQuery<{ bucket: Limits; owner: Limits | null }>(route, {}, 30_000)}>{({ bucket: own, owner }) => (
        <dl class="facts">
          {use("Size", own.size, own.max_size, bytes)}
          {use("Objects", own.num_objects, own.max_objects, whole)}
          {owner && use("Owner's total size", owner.size, owner.max_size, bytes)}
          {owner && use("Owner's objects", owner.num_objects, owner.max_objects, whole)}
        </dl>
      )}</Loaded>
    </Card>
  );
}

interface EncryptionConfiguration {
  Rule?: { ApplyServerSideEncryptionByDefault?: { SSEAlgorithm: string; KMSMasterKeyID?: string } };
}

function describeEncryption(configuration: EncryptionConfiguration | null): JSX.Element {
  const chosen = configuration?.Rule?.ApplyServerSideEncryptionByDefault;
  if (!chosen) return <p>{badge("unknown", "off")}An object is encrypted only if its upload requests it.</p>;
  const key = chosen.KMSMasterKeyID && <> with the key <code>{chosen.KMSMasterKeyID}</code></>;
  return <p>{badge("clean", chosen.SSEAlgorithm === "AES256" ? "SSE-S3" : "SSE-KMS")}New objects are encrypted{key}. Earlier objects are unchanged.</p>;
}

export function Encryption({ bucket }: { bucket: string }): JSX.Element {
  const query = useQuery<EncryptionConfiguration | null>(path`/s3/buckets/${bucket}/encryption`, {}, 30_000);
  return <Card id="s3-encryption" title="Default encryption"><Loaded query={query}>{describeEncryption}</Loaded></Card>;
}

interface LockConfiguration {
  Rule?: { DefaultRetention?: { Mode: string; Days?: string; Years?: string } };
}

function describeLock(configuration: LockConfiguration | null): JSX.Element {
  if (!configuration) return <p>{badge("unknown", "off")}Versions cannot be locked against deletion.</p>;
  const retention = configuration.Rule?.DefaultRetention;
  if (!retention) return <p>{badge("busy", "enabled")}A version is locked only if a client requests it.</p>;
  const period = retention.Years ? plural(Number(retention.Years), "year") : plural(Number(retention.Days), "day");
  const bypass = retention.Mode === "GOVERNANCE" ? "Users with the permission can bypass the lock." : "No S3 user can shorten that.";
  return <p>{badge("clean", retention.Mode.toLowerCase())}By default, new versions are locked for {period}. {bypass}</p>;
}

export function Lock({ bucket }: { bucket: string }): JSX.Element {
  const query = useQuery<LockConfiguration | null>(path`/s3/buckets/${bucket}/lock`, {}, 30_000);
  return <Card id="s3-lock" title="Object lock"><Loaded query={query}>{describeLock}</Loaded></Card>;
}

interface Replicated {
  role: string | null;
  rule: Filtered & { ID?: string; Status: string; Destination: { Bucket: string } };
  progress: { pending: number; lag_seconds: number | null; failed: number; is_scanning: boolean; problem: string | null; last_error: string | null } | null;
}

/** The ARN is arn:aws:s3::REMOTE:BUCKET. The role names the default remote. */
function destination({ role, rule }: Replicated): string {
  const [remote = "", bucket = ""] = rule.Destination.Bucket.split(":").slice(-2);
  return `${remote || (role ?? "").replace(/.*\//, "")}/${bucket}`;
}

function state({ rule, progress }: Replicated): JSX.Element {
  if (!progress) return badge("unknown", rule.Status.toLowerCase());
  const trouble = [progress.problem, progress.last_error, progress.failed > 0 && `${whole(progress.failed)} failed`].filter(Boolean);
  const waiting = [progress.is_scanning && "scanning", progress.pending > 0 && `${whole(progress.pending)} pending`, progress.lag_seconds && `${age(progress.lag_seconds * 1000)} behind`].filter(Boolean);
  const verdict = trouble.length > 0 ? badge("degraded", "warning") : waiting.length > 0 ? badge("busy", "copying") : badge("clean", "up to date");
  return <>{verdict}{[...waiting, ...trouble].join("; ")}</>;
}

export function Replication({ bucket }: { bucket: string }): JSX.Element {
  return (
    <Card id="s3-replication" title="Replication" wide>
      <Loaded query={useQuery<Replicated[]>(path`/s3/buckets/${bucket}/replication`)}>{(rules) => (
        <Table rows={rules} empty="No rules. Objects are not copied to another bucket." columns={[
          ["Name", ({ rule }) => rule.ID],
          ["Applies to", ({ rule }) => scope(rule)],
          ["Destination", destination],
          ["State", state, "text"],
        ]} />
      )}</Loaded>
    </Card>
  );
}
