// S3 users and buckets.
import type { JSX } from "preact";
import { useContext } from "preact/hooks";
import { type Reply, type Values, path, post, remove, useQuery } from "../api";
import { Action, OpenChange } from "../change";
import { bytes, count } from "../format.js";
import { Card } from "../parts.jsx";
import type { SectionProps } from "../snapshot";
import { Loaded, Table, date } from "../table";
import { Objects } from "./objects";

interface User {
  name: string;
  created_ms: number;
}

interface Bucket extends User {
  owner: string;
  objects: number;
  bytes: number;
}

export function S3({ rest: [bucket, prefix] }: SectionProps): JSX.Element {
  return bucket ? <Objects key={`${bucket}/${prefix ?? ""}`} bucket={bucket} prefix={prefix ?? ""} /> : <Overview />;
}

async function createUser(values: Values): Promise<Reply> {
  const { message, result } = await post<{ access_key: string; secret_key: string }>("/s3/users", values);
  return { message: `${message}\nAccess key: ${result.access_key}\nSecret key: ${result.secret_key}`, result };
}

function Overview(): JSX.Element {
  const users = useQuery<User[]>("/s3/users", {}, 30_000);
  const buckets = useQuery<Bucket[]>("/s3/buckets", {}, 30_000);
  const mayBrowse = useContext(OpenChange) !== undefined;
  const createBucket = users.data && (
    <Action
      label="Create bucket"
      title="Create a bucket"
      fields={[{ name: "bucket", label: "Name" }, { name: "owner", label: "Owner", choices: users.data.map((user) => user.name) }]}
      effect={({ bucket, owner }) => `Bucket ${bucket} will be empty and private to ${owner}.`}
      apply={(values) => post("/s3/buckets", values)}
    />
  );
  const addUser = (
    <Action
      label="Create user"
      title="Create an S3 user"
      fields={[{ name: "name", label: "Name" }]}
      effect={({ name }) => `User ${name} will get an access key, and can create buckets.`}
      apply={createUser}
    />
  );
  return (
    <>
      <Card id="s3-buckets" title="Buckets" note={createBucket} wide>
        <Loaded query={buckets}>{(rows) => (
          <Table rows={rows} empty="No buckets." columns={[
            ["Name", ({ name }) => (mayBrowse ? <a href={path`#/s3/${name}`}>{name}</a> : name)],
            ["Owner", (bucket) => bucket.owner],
            ["Objects", (bucket) => count(bucket.objects), "number"],
            ["Size", (bucket) => bytes(bucket.bytes), "number"],
            ["Created", (bucket) => date(bucket.created_ms)],
            ["", ({ name, objects }) => (
              <Action
                label="Remove"
                title={`Remove bucket ${name}`}
                effect={() => (objects > 0 ? `The bucket has ${count(objects)} objects, so it will not be removed.` : "The bucket's name becomes free.")}
                apply={() => remove(path`/s3/buckets/${name}`)}
              />
            ), "number"],
          ]} />
        )}</Loaded>
      </Card>
      <Card id="s3-users" title="Users" note={addUser} wide>
        <Loaded query={users}>{(rows) => (
          <Table rows={rows} empty="No users." columns={[
            ["Name", (user) => user.name],
            ["Created", (user) => date(user.created_ms)],
            ["", ({ name }) => (
              <Action
                label="Remove"
                title={`Remove user ${name}`}
                danger
                effect={() => "The user's keys stop working. A user that owns buckets is not removed."}
                apply={() => remove(path`/s3/users/${name}`)}
              />
            ), "number"],
          ]} />
        )}</Loaded>
      </Card>
    </>
  );
}
