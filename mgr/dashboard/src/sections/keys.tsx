// Access keys: those of the signed-in S3 user or of the user that an administrator has chosen, and the limited ones.
import type { JSX } from "preact";
import { type Values, path, post, remove, useQuery } from "../api";
import { Action, Copyable, type Outcome } from "../change";
import { Card } from "../parts.jsx";
import type { PageProps } from "../snapshot";
import { Loaded, Table, dateColumn } from "../table";
import { BucketKeys } from "./bucket-keys";

interface Key {
  access_key: string;
  is_active: boolean;
  is_signed_in: boolean;
  created_ms: number;
}

/** Calls a route that returns a new key, and shows the key. */
export async function createKey(route: string, values: Values): Promise<Outcome> {
  const { message, result } = await post<{ access_key: string; secret_key: string }>(route, values);
  const details = (
    <>
      <Copyable label="Access key" text={result.access_key} />
      <Copyable label="Secret key" text={result.secret_key} />
    </>
  );
  return { message: `${message}; the dashboard does not show the secret again`, details };
}

export function Keys({ session, rest: [user] }: PageProps): JSX.Element {
  if (user) return <UserKeys user={user} />;
  if (session.role !== "s3") return <><BucketKeys /><OwnUserKeys /></>;
  // An IAM user is named ACCOUNT/USER, and cannot manage limited keys.
  return <><UserKeys />{!session.user.includes("/") && <BucketKeys />}</>;
}

/** The keys of the S3 user that stands for an administrator. */
function OwnUserKeys(): JSX.Element | null {
  const own = useQuery<{ name: string; is_own: boolean }[]>("/s3/users", {}, 30_000).data?.find((user) => user.is_own);
  return own ? <UserKeys user={own.name} /> : null;
}

function UserKeys({ user }: { user?: string }): JSX.Element {
  const whose: Values = user ? { user } : {};
  const create = (
    <Action
      label="Create key"
      title="Create an access key"
      effect={() => `The new key will have all permissions of ${user ?? "your user"}.`}
      apply={() => createKey("/s3/keys", whose)}
    />
  );
  return (
    <Card id="s3-keys" title="Access keys" note={<>{user && <>User <b>{user}</b> </>}{create}</>} wide>
      <Loaded query={useQuery<Key[]>("/s3/keys", whose, 30_000)}>{(keys) => (
        <Table rows={keys} empty="No keys." columns={[
          ["Access key", (key) => <><code>{key.access_key}</code> {key.is_signed_in && <span class="badge small busy">this session</span>}</>],
          ["State", (key) => <span class={`badge small ${key.is_active ? "clean" : "unknown"}`}>{key.is_active ? "active" : "inactive"}</span>],
          dateColumn("Created", (key: Key) => key.created_ms),
          ["", ({ access_key: key, is_signed_in: isSignedIn }) => !isSignedIn && (
            <Action
              label="Remove"
              title={`Remove key ${key}`}
              danger
              effect={() => "Programs, sessions and share links with this key stop working within seconds."}
              apply={() => remove(path`/s3/keys/${key}`, whose)}
            />
          ), "number"],
        ]} />
      )}</Loaded>
    </Card>
  );
}
