// Keys that are limited to one bucket, as `ika s3 key create --bucket` makes them.
import type { JSX } from "preact";
import { path, post, remove, useQuery } from "../api";
import { Action, Copyable, type Field, type Outcome } from "../change";
import { Card } from "../parts.jsx";
import { Cut, Loaded, Table, dateColumn } from "../table";
import { useEndpoint } from "./endpoint";

interface BucketKey {
  access_key: string;
  label: string;
  bucket: string;
  prefix: string;
  read_only: boolean;
  is_active: boolean;
  created_ms: number;
  last_used_ms: number | null;
}

type Name = "bucket" | "access" | "prefix" | "label";

const LISTED_MAX = 500;
const READ_ONLY = "read";
const READ_WRITE = "read and write";

/** Without a `bucket`, the card covers all buckets. */
export function BucketKeys({ bucket, prefix }: { bucket?: string; prefix?: string }): JSX.Element {
  const query = useQuery<BucketKey[]>("/s3/bucket-keys", { ...(bucket === undefined ? {} : { bucket }), limit: String(LISTED_MAX + 1) }, 30_000);
  const endpoint = useEndpoint();
  const fields: Field<Name>[] = [
    { name: "bucket", label: "Bucket", choices: bucket === undefined ? undefined : [bucket], half: true },
    { name: "access", label: "May", choices: [READ_WRITE, READ_ONLY], half: true },
    { name: "prefix", label: "Only objects whose keys begin with", value: prefix, hint: "optional, such as app/", optional: true, half: true },
    { name: "label", label: "Label", hint: "optional, such as gallery", optional: true, half: true },
  ];
  async function apply({ access, ...values }: Record<Name, string>): Promise<Outcome> {
    const request = { ...values, read_only: String(access === READ_ONLY) };
    const { result } = await post<{ access_key: string; secret_key: string; region: string }>("/s3/bucket-keys", request);
    const details = (
      <>
        <Copyable label="Access key" text={result.access_key} />
        <Copyable label="Secret key" text={result.secret_key} />
        <Copyable label="Region" text={result.region} />
        {endpoint && <Copyable label="S3 address" text={endpoint} />}
      </>
    );
    return { message: "The key is created. The dashboard does not show its secret again.", details };
  }
  const create = query.data && (
    <Action
      label="Create limited key"
      title="Create a key for one bucket"
      fields={fields}
      effect={(values) => `The key may ${values.access} ${values.bucket}/${values.prefix}*. It cannot list buckets or change their settings.`}
      apply={apply}
    />
  );
  return (
    <Card id="s3-bucket-keys" title="Keys for one bucket" note={create} wide>
      <Loaded query={query}>{(keys) => (
        <Table rows={keys.slice(0, LISTED_MAX)} empty="No limited keys. Give each application one." columns={[
          ["Access key", (key) => <><code>{key.access_key}</code> {!key.is_active && <span class="badge small unknown">inactive</span>}</>],
          ["Label", (key) => key.label],
          ["May", (key) => `${key.read_only ? READ_ONLY : READ_WRITE} ${key.bucket}/${key.prefix}*`, "text"],
          dateColumn("Created", (key: BucketKey) => key.created_ms),
          dateColumn("Last used", (key: BucketKey) => key.last_used_ms),
          ["", ({ access_key: key }) => (
            <Action
              label="Revoke"
              title={`Revoke key ${key}`}
              danger
              effect={() => "Programs, sessions and share links with this key stop working within seconds."}
              apply={() => remove(path`/s3/bucket-keys/${key}`)}
            />
          ), "number"],
        ]} />
      )}</Loaded>
      {(query.data?.length ?? 0) > LISTED_MAX && <Cut rows={LISTED_MAX} command="ika s3 key ls" />}
    </Card>
  );
}
