// The first page: how much fits, whether the data is safe and backed up, and where clients connect.
import type { JSX } from "preact";
import { useContext } from "preact/hooks";
import { useQuery } from "../api";
import { Copyable } from "../change";
import { CurrentDeployment } from "../deployment";
import { bytes, bytesParts, percent } from "../format.js";
import { Requests, useGateways } from "../gateways";
import { Health } from "../health";
import { Card, Figure, Meter } from "../parts.jsx";
import type { SectionProps, Snapshot } from "../snapshot";
import { Loaded } from "../table";
import { UserData } from "../user-data";
import { BackupStatus } from "./backups";
import { useEndpoint } from "./endpoint";

/** The monitors omit `usable` until there is a pool and its OSDs have reported, and before release 7. */
interface Status {
  usable?: { avail_bytes: number; pool: string };
}

function Usable({ usable, snapshot }: Status & { snapshot: Snapshot }): JSX.Element {
  const pool = snapshot.pools.find(({ name }) => name === usable?.pool);
  if (!usable || !pool) return <p class="hint">{snapshot.pools.length === 0 ? "No pool exists yet." : "The monitors do not report the usable space yet."}</p>;
  // Raw space that the replicas cannot use counts as neither used nor free.
  const { used } = snapshot.capacity;
  const share = `${percent(used, used + pool.available_raw)} full`;
  return (
    <>
      <div class="figures" title={`What pool ${pool.name} can still store`}><Figure label={`free for data · ${share}`} parts={bytesParts(usable.avail_bytes)} id="usable" /></div>
      <Meter part={used} whole={used + pool.available_raw} label={share} />
    </>
  );
}

function Space({ snapshot }: { snapshot: Snapshot }): JSX.Element {
  const { total, used } = snapshot.capacity;
  return (
    <Card id="space" title="Usable space" note={<a href="#/hardware">Disks</a>}>
      <Loaded query={useQuery<Status>("/status", {}, 5000)}>{({ usable }) => <Usable usable={usable} snapshot={snapshot} />}</Loaded>
      <p class="hint">With all replicas, the data takes {bytes(used)} of {bytes(total)} on the disks.</p>
    </Card>
  );
}

function S3Address(): JSX.Element {
  const endpoint = useEndpoint();
  return endpoint ? <Copyable label="S3" text={endpoint} /> : <p class="hint">The address of S3 is not known yet.</p>;
}

function Addresses({ snapshot, session }: SectionProps): JSX.Element {
  const deployment = useContext(CurrentDeployment);
  const showsS3 = deployment?.has_s3 === true && session.role === "admin";
  const needsMonitors = !showsS3 || deployment.has_images || deployment.has_file_systems;
  return (
    <Card id="addresses" title="Addresses" note={showsS3 && <a href="#/keys">Access keys</a>}>
      <div class="lines">
        {showsS3 && <S3Address />}
        {needsMonitors && <Copyable label="Monitors, for images and files" text={snapshot.monitors.map(({ address }) => address).join(",")} />}
      </div>
    </Card>
  );
}

function S3Requests(): JSX.Element {
  return <Requests query={useGateways()} />;
}

export function Home(props: SectionProps): JSX.Element {
  const [deployment, { snapshot, isStale }] = [useContext(CurrentDeployment), props];
  return (
    <>
      <div class="half">
        <Space snapshot={snapshot} />
        <Health snapshot={snapshot} isStale={isStale} />
        <Card id="backup-status" title="Backup" note={<a href="#/backups">Backups</a>}><BackupStatus /></Card>
        <Addresses {...props} />
      </div>
      <UserData snapshot={snapshot} deployment={deployment} />
      {deployment?.has_s3 && <S3Requests />}
    </>
  );
}
