// A bucket's versioning, lifecycle rules and policy.
import type { JSX } from "preact";
import { path, post, remove, useQuery } from "../api";
import { Action } from "../change";
import { Card } from "../parts.jsx";
import { Loaded, Table } from "../table";
import { Encryption, Lock, Quota, Replication } from "./bucket-safeguards";
import { type Filtered, scope } from "./rule-scope";

interface Step {
  Days?: string;
  Date?: string;
  NoncurrentDays?: string;
  NewerNoncurrentVersions?: string;
  StorageClass?: string;
  ExpiredObjectDeleteMarker?: string;
}

interface Rule extends Filtered {
  ID: string;
  Status: string;
  Expiration?: Step;
  Transition?: Step[];
  NoncurrentVersionExpiration?: Step;
  NoncurrentVersionTransition?: Step[];
  AbortIncompleteMultipartUpload?: { DaysAfterInitiation: string };
}

const days = (count: string): string => `${count} ${count === "1" ? "day" : "days"}`;

function when(step: Step): string {
  const age = step.Days ?? step.NoncurrentDays;
  const time = age === undefined ? (step.Date ? ` on ${step.Date.slice(0, 10)}` : "") : ` after ${days(age)}`;
  return step.NewerNoncurrentVersions ? `${time}, except the newest ${step.NewerNoncurrentVersions}` : time;
}

function actions(rule: Rule): string {
  const { Expiration: expiration, NoncurrentVersionExpiration: noncurrent, AbortIncompleteMultipartUpload: abort } = rule;
  return [
    ...(rule.Transition ?? []).map((step) => `Move objects to ${step.StorageClass ?? ""}${when(step)}.`),
    expiration && when(expiration) && `Delete objects${when(expiration)}.`,
    expiration?.ExpiredObjectDeleteMarker === "true" && "Remove delete markers without versions.",
    ...(rule.NoncurrentVersionTransition ?? []).map((step) => `Move old versions to ${step.StorageClass ?? ""}${when(step)}.`),
    noncurrent && `Destroy old versions${when(noncurrent)}.`,
    abort && `Abort incomplete uploads after ${days(abort.DaysAfterInitiation)}.`,
  ].filter(Boolean).join("\n");
}

function newRuleEffect(values: Record<"id" | "prefix" | "expire_days" | "noncurrent_days" | "abort_days" | "transition_days" | "storage_class", string>): string {
  const rule: Rule = {
    ID: values.id,
    Status: "Enabled",
    Prefix: values.prefix,
    Expiration: values.expire_days ? { Days: values.expire_days } : undefined,
    NoncurrentVersionExpiration: values.noncurrent_days ? { NoncurrentDays: values.noncurrent_days } : undefined,
    AbortIncompleteMultipartUpload: values.abort_days ? { DaysAfterInitiation: values.abort_days } : undefined,
    Transition: values.transition_days ? [{ Days: values.transition_days, StorageClass: values.storage_class }] : [],
  };
  if (!actions(rule)) throw new Error("a rule needs at least one number of days");
  return `For ${scope(rule)}, including what is already stored:\n${actions(rule)}`;
}

function Lifecycle({ bucket }: { bucket: string }): JSX.Element {
  const route = path`/s3/buckets/${bucket}/lifecycle`;
  const add = (
    <Action
      label="Add rule"
      title="Add a lifecycle rule"
      danger
      fields={[
        { name: "id", label: "Name", half: true },
        { name: "prefix", label: "Prefix", hint: "all objects", optional: true, half: true },
        { name: "expire_days", label: "Delete objects after", hint: "days", optional: true, half: true },
        { name: "noncurrent_days", label: "Destroy old versions after", hint: "days", optional: true, half: true },
        { name: "transition_days", label: "Move objects after", hint: "days", optional: true, half: true },
        { name: "storage_class", label: "To the storage class", hint: "such as STANDARD_IA", optional: true, half: true },
        { name: "abort_days", label: "Abort incomplete uploads after", hint: "days", optional: true, half: true },
      ]}
      effect={newRuleEffect}
      apply={(values) => post(route, values)}
    />
  );
  return (
    <Card id="s3-lifecycle" title="Lifecycle rules" note={add} wide>
      <Loaded query={useQuery<Rule[]>(route, {}, 30_000)}>{(rules) => (
        <Table rows={rules} empty="No rules. Objects and their versions stay until they are deleted." columns={[
          ["Name", (rule) => <>{rule.ID} {rule.Status !== "Enabled" && <span class="badge small unknown">disabled</span>}</>],
          ["Applies to", scope],
          ["Actions", actions, "text"],
          ["", ({ ID: id }) => (
            <Action label="Remove" title={`Remove rule ${id}`} effect={() => "The rule stops applying. The other rules stay."} apply={() => remove(route, { id })} />
          ), "number"],
        ]} />
      )}</Loaded>
    </Card>
  );
}

function Versioning({ bucket }: { bucket: string }): JSX.Element {
  const route = path`/s3/buckets/${bucket}/versioning`;
  const query = useQuery<{ status: string | null }>(route, {}, 30_000);
  const [keeps, loses] = ["Overwritten and deleted objects stay as old versions.", "New objects do not keep versions. Existing versions stay."];
  const toggle = query.data?.status === "Enabled"
    ? <Action label="Suspend" title="Suspend versioning" effect={() => loses} apply={() => post(route, { status: "Suspended" })} />
    : <Action label="Enable" title="Enable versioning" effect={() => `${keeps} They use space until you or a rule delete them.`} apply={() => post(route, { status: "Enabled" })} />;
  return (
    <Card id="s3-versioning" title="Versioning" note={query.data && toggle}>
      <Loaded query={query}>{({ status }) => (
        <p>
          <span class={`badge small ${status === "Enabled" ? "clean" : "unknown"}`}>{status?.toLowerCase() ?? "off"}</span>
          {status === null ? "Overwritten and deleted objects are gone." : status === "Enabled" ? keeps : loses}
        </p>
      )}</Loaded>
    </Card>
  );
}

function publicRead(bucket: string, prefix: string): string {
  // In a policy, `*` and `?` are wildcards and `$` begins a variable.
  const literal = prefix.replace(/[*?$]/g, (character) => `\${${character}}`);
  const statement = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: `arn:aws:s3:::${bucket}/${literal}*` };
  return JSON.stringify({ Version: "2012-10-17", Statement: [statement] }, null, 2);
}

/** Indents a policy that is on one line. */
const readable = (policy: string): string => (policy.includes("\n") ? policy : JSON.stringify(JSON.parse(policy), null, 2));

function Policy({ bucket }: { bucket: string }): JSX.Element {
  const route = path`/s3/buckets/${bucket}/policy`;
  const query = useQuery<{ policy: string | null }>(route, {}, 30_000);
  const stored = query.data?.policy;
  const note = stored !== undefined && (
    <>
      {stored === null && (
        <Action
          label="Make public"
          title={`Make objects of ${bucket} public`}
          danger
          fields={[{ name: "prefix", label: "Prefix", hint: "all objects", optional: true }]}
          effect={({ prefix }) => `Anyone who can reach S3 can download ${prefix ? `the objects that begin with ${prefix}` : "all objects"}, without a key.`}
          apply={({ prefix }) => post(route, { policy: publicRead(bucket, prefix) })}
        />
      )}
      <Action
        label="Edit"
        title={`Policy of ${bucket}`}
        fields={[{ name: "policy", label: "Policy in JSON", kind: "text", rows: 14, value: stored === null ? "" : readable(stored), hint: publicRead(bucket, "public/") }]}
        effect={() => "The policy replaces the current one for all clients. A Deny also applies to the bucket's owner."}
        apply={(values) => post(route, values)}
      />
      {stored !== null && <Action label="Remove" title="Remove the policy" danger effect={() => "Its Allow and Deny statements stop applying."} apply={() => remove(route)} />}
    </>
  );
  return (
    <Card id="s3-policy" title="Policy" note={note} wide>
      <Loaded query={query}>{({ policy }) => (policy === null ? <p class="hint">No bucket policy.</p> : <pre>{readable(policy)}</pre>)}</Loaded>
    </Card>
  );
}

export function BucketSettings({ bucket, isAdmin }: { bucket: string; isAdmin: boolean }): JSX.Element {
  return (
    <>
      <div class="half"><Quota bucket={bucket} isAdmin={isAdmin} /><Encryption bucket={bucket} /><Versioning bucket={bucket} /><Lock bucket={bucket} /></div>
      <Replication bucket={bucket} /><Lifecycle bucket={bucket} /><Policy bucket={bucket} />
    </>
  );
}
