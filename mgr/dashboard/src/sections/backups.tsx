// Backups: their state, the remotes and the schedules. The URL fragment of a remote is #/backups/REMOTE.
import type { JSX } from "preact";
import { type Query, path, post, remove, useQuery } from "../api";
import { Action, Copyable, type Field } from "../change";
import { Card } from "../parts.jsx";
import type { SectionProps } from "../snapshot";
import { Loaded, Table } from "../table";
import { BackupBrowser, Restores } from "./backup-browser";
import { JobTable } from "./jobs";

interface Remote {
  name: string;
  location: string;
}

const GRANT = "ika auth get-or-create client.dashboard mon 'allow *' osd 'allow *' | ika config-key set mgr/dashboard/backup-keyring -i -";
const KEEP_PASSPHRASE = "Keep the passphrase somewhere else, because no backup can be restored without it.";

/** The line `backup` of `ika status`. */
export function BackupStatus(): JSX.Element {
  return (
    <div id="backup">
      <Loaded query={useQuery<{ summary: string; is_whole: boolean } | null>("/backup", {}, 5000)}>{(status) => (
        <p class="fine"><i class={`dot ${status?.is_whole ? "clean" : "degraded"}`} />{status ? `Backed up: ${status.summary}` : "There is no schedule, so nothing is backed up regularly."}</p>
      )}</Loaded>
    </div>
  );
}

function Grant(): JSX.Element {
  return (
    <div class="lines" id="grant">
      <p>
        The dashboard needs a key of its own to set up, browse and restore backups. A backup can hold all keys of the cluster, so
        this key gives every admin of the dashboard full control. To allow that, run this command once on the server:
      </p>
      <Copyable label="Command" text={GRANT} />
    </div>
  );
}

const PASSPHRASE: Field<"passphrase_secret" | "again">[] = [
  { name: "passphrase_secret", label: "Passphrase", kind: "password", half: true },
  { name: "again", label: "Passphrase again", kind: "password", half: true },
];

function remoteEffect({ location, passphrase_secret: passphrase, again }: Record<"location" | "passphrase_secret" | "again", string>): string {
  if (passphrase !== again) throw new Error("the two passphrases differ");
  return `Backups will be encrypted and stored in ${location}. If a repository is already there, the passphrase must open it.\n${KEEP_PASSPHRASE}`;
}

function AddRemote(): JSX.Element {
  return (
    <>
      <Action
        label="Add directory"
        title="Store backups in a directory"
        fields={[{ name: "name", label: "Name", hint: "such as usb" }, { name: "location", label: "Directory on the server", hint: "such as /mnt/usb/backups" }, ...PASSPHRASE]}
        effect={remoteEffect}
        apply={(values) => post("/remotes", { ...values, again: "" })}
      />
      <Action
        label="Add S3 bucket"
        title="Store backups in an S3 service"
        fields={[
          { name: "name", label: "Name", hint: "such as offsite", half: true },
          { name: "region", label: "Region", hint: "us-east-1", optional: true, half: true },
          { name: "location", label: "URL of the bucket", hint: "https://HOST/BUCKET" },
          { name: "access_key", label: "Access key", half: true },
          { name: "secret", label: "Secret key", kind: "password", half: true },
          ...PASSPHRASE,
        ]}
        effect={remoteEffect}
        apply={(values) => post("/remotes", { ...values, location: values.location.trim().replace(/^(s3:)?/, "s3:"), again: "" })}
      />
    </>
  );
}

function AddSchedule({ remotes }: { remotes: Remote[] }): JSX.Element {
  return (
    <Action
      label="Add schedule"
      title="Back up regularly"
      fields={[
        { name: "name", label: "Name", value: "nightly", half: true },
        { name: "remote", label: "Remote", choices: remotes.map(({ name }) => name), half: true },
        { name: "sources", label: "Sources: all, or a list such as bucket:photos image:rbd/disk1 volume:home", value: "all" },
        { name: "every", label: "Interval", value: "1d", half: true },
        { name: "at", label: "First run (HH:MM in UTC)", hint: "now", optional: true, half: true },
        { name: "keep", label: "Keep daily (d), weekly (w) and monthly (M) backups", value: "7d 4w 12M", hint: "all", optional: true },
      ]}
      effect={({ remote, sources, every, at, keep }) => [
        `${sources.trim() === "all" ? "Everything" : sources} will be backed up to ${remote} every ${every}, beginning ${at ? `at ${at} UTC` : "now"}.`,
        keep ? `The schedule removes its backups that the rules ${keep} do not keep.` : "All backups are kept.",
      ].join("\n")}
      apply={(values) => post("/backup/schedules", values)}
    />
  );
}

function Remotes({ query }: { query: Query<Remote[] | null> }): JSX.Element {
  return (
    <Card id="remotes" title="Remotes" note={query.data && <AddRemote />} wide>
      <Loaded query={query}>{(remotes) => (remotes === null ? <Grant /> : (
        <Table rows={remotes} empty="No remotes. A remote is the place that receives backups: a directory on another disk, or an S3 bucket elsewhere." columns={[
          ["Name", ({ name }) => name],
          ["Location", ({ location }) => location, "text"],
          ["", ({ name }) => (
            <>
              <a href={path`#/backups/${name}`}>Browse and restore</a>
              <Action label="Remove" title={`Remove the remote ${name}`} danger effect={() => `Its backups stay, but ika forgets its passphrase. ${KEEP_PASSPHRASE}`} apply={() => remove(path`/remotes/${name}`)} />
            </>
          ), "number"],
        ]} />
      ))}</Loaded>
      {query.isDenied && <Grant />}
    </Card>
  );
}

function Schedules({ remotes }: { remotes?: Remote[] | null }): JSX.Element {
  const cancel = (name: string): JSX.Element => (
    <Action label="Remove" title={`Remove the schedule ${name}`} danger effect={() => "It makes no further backups. Its backups stay."} apply={() => remove(path`/backup/schedules/${name}`)} />
  );
  return (
    <Card id="schedules" title="Schedules" note={remotes?.[0] && <AddSchedule remotes={remotes} />} wide>
      <JobTable kind="backup" empty={remotes?.length === 0 ? "No schedules. Add a remote first." : "No schedules."} more={remotes ? cancel : undefined} />
    </Card>
  );
}

function Setup(): JSX.Element {
  const remotes = useQuery<Remote[] | null>("/remotes");
  return <><Remotes query={remotes} /><Schedules remotes={remotes.data} /><Restores /></>;
}

export function Backups({ session, rest }: SectionProps): JSX.Element {
  const isAdmin = session.role === "admin";
  if (isAdmin && rest[0]) return <BackupBrowser rest={rest} />;
  return (
    <>
      <Card id="backup-status" title="State" wide><BackupStatus /></Card>
      {isAdmin ? <Setup /> : <Schedules />}
    </>
  );
}
