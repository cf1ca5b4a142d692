// S3 users and buckets.
import type { JSX, TargetedSubmitEvent } from "preact";
import { getAll, path, post, remove, useQuery } from "../api";
import { Action } from "../change";
import { bytes, count, plural } from "../format.js";
import { Card } from "../parts.jsx";
import type { BucketUsage, PageProps } from "../snapshot";
import { type Column, Loaded, Table, bytesColumn, countColumn, dateColumn } from "../table";
import { Bucket } from "./bucket";
import { createKey } from "./keys";
import { PublicMark } from "./public-mark";

interface User {
  name: string;
  created_ms: number;
  /** Whether this S3 user stands for the signed-in dashboard user. */
  is_own?: boolean;
}

/** An S3 user gets only the name and the date. */
interface Usage extends User, Partial<BucketUsage> {
  owner?: string;
}

export function S3({ session, rest: [bucket, prefix = "", view = ""] }: PageProps): JSX.Element {
  if (bucket) return <Bucket key={`${bucket}/${prefix}`} bucket={bucket} prefix={prefix} view={view} isAdmin={session.role === "admin"} />;
  return session.role === "s3" ? <OwnBuckets /> : <Overview mayBrowse={session.role === "admin"} />;
}

function unfinished({ uploads, upload_bytes: size = 0, idle_uploads: idle = 0 }: Usage): JSX.Element | string {
  if (uploads === undefined) return "–";
  return <>{idle > 0 && <span class="badge small degraded" title="Unchanged for 14 days">{idle} idle</span>}{uploads > 0 && <em>{count(uploads)} with </em>}{bytes(size)}</>;
}

const PARTS: Column<Usage>[] = [
  bytesColumn("Current", (bucket: Usage) => bucket.current_bytes),
  bytesColumn("Old versions", (bucket: Usage) => bucket.noncurrent_bytes),
  ["Unfinished uploads", unfinished, "number", (bucket) => bucket.upload_bytes],
];

function BucketTable({ mayBrowse, usage }: { mayBrowse: boolean; usage: Column<Usage>[] }): JSX.Element {
  return (
    <Loaded query={useQuery<Usage[]>("/s3/buckets", {}, 30_000, getAll)}>{(rows) => (
      <Table rows={rows} empty="No buckets." columns={[
        ["Name", ({ name }) => <>{mayBrowse ? <a href={path`#/s3/${name}`}>{name}</a> : name}<PublicMark bucket={name} /></>],
        ...usage,
        ...(rows.some((bucket) => bucket.current_bytes !== undefined) ? PARTS : []),
        dateColumn("Created", (bucket: Usage) => bucket.created_ms),
        ["", ({ name, objects }) => (
          <Action
            label="Remove"
            title={`Remove bucket ${name}`}
            danger
            effect={() => (objects ? `The bucket has ${plural(objects, "object")}, so it will not be removed.` : "If the bucket is empty, its name becomes free.")}
            apply={() => remove(path`/s3/buckets/${name}`)}
          />
        ), "number"],
      ]} />
    )}</Loaded>
  );
}

function OwnBuckets(): JSX.Element {
  const create = (
    <Action
      label="Create bucket"
      title="Create a bucket"
      fields={[{ name: "bucket", label: "Name" }]}
      effect={({ bucket }) => `Bucket ${bucket} will be empty and private.`}
      apply={(values) => post("/s3/buckets", values)}
    />
  );
  const openShared = (event: TargetedSubmitEvent<HTMLFormElement>): void => {
    event.preventDefault();
    const [bucket = "", ...prefix] = (new FormData(event.currentTarget).get("place") as string).trim().split("/");
    window.location.hash = path`#/s3/${bucket}/${prefix.join("/").replace(/[^/]$/, "$&/")}`;
  };
  return (
    <>
      <Card id="s3-buckets" title="Buckets" note={create} wide><BucketTable mayBrowse usage={[]} /></Card>
      <Card id="s3-shared" title="Open a bucket that is shared with you" wide>
        <form class="inline" onSubmit={openShared}>
          <input name="place" aria-label="Bucket" placeholder="bucket or bucket/prefix" required />
          <button type="submit">Open</button>
        </form>
      </Card>
    </>
  );
}

function Overview({ mayBrowse }: { mayBrowse: boolean }): JSX.Element {
  const users = useQuery<User[]>("/s3/users", {}, 30_000);
  const owners = [...users.data ?? []].sort((one, other) => Number(other.is_own) - Number(one.is_own)).map((user) => user.name);
  const createBucket = users.data && (
    <Action
      label="Create bucket"
      title="Create a bucket"
      fields={[{ name: "bucket", label: "Name" }, { name: "owner", label: "Owner", choices: owners }]}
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
      apply={(values) => createKey("/s3/users", values)}
    />
  );
  return (
    <>
      <Card id="s3-buckets" title="Buckets" note={createBucket} wide>
        <BucketTable mayBrowse={mayBrowse} usage={[
          ["Owner", (bucket) => bucket.owner],
          countColumn("Objects", (bucket: Usage) => bucket.objects),
          bytesColumn("Size", (bucket: Usage) => bucket.bytes),
        ]} />
      </Card>
      <Card id="s3-users" title="Users" note={addUser} wide>
        <Loaded query={users}>{(rows) => (
          <Table rows={rows} empty="No users." columns={[
            ["Name", (user) => user.name],
            dateColumn("Created", (user: User) => user.created_ms),
            ["", ({ name }) => mayBrowse && <a href={path`#/keys/${name}`}>Access keys</a>],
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
