// The first page's cards of buckets, images and volumes.
import type { JSX } from "preact";
import { useQuery } from "./api";
import type { Deployment } from "./deployment";
import { bytes, bytesParts, plural, whole } from "./format.js";
import { Card, Figure } from "./parts.jsx";
import type { Volume } from "./sections/file-systems";
import { type Image, ImagesCut } from "./sections/images";
import type { Snapshot } from "./snapshot";
import { Stale } from "./stale";
import { Cut, Loaded } from "./table";

/** The manager reads the buckets every 15 s while a page is open. */
const BUCKETS_AGE_MAX_MS = 60_000;
const LARGEST_SHOWN = 4;

const sum = <Row,>(rows: Row[], value: (row: Row) => number | null | undefined): number => rows.reduce((all, row) => all + (value(row) ?? 0), 0);

function Count({ value, noun }: { value: number; noun: string }): JSX.Element {
  return <Figure label={value === 1 ? noun : `${noun}s`} parts={[whole(value)]} />;
}

function Largest({ sizes }: { sizes: [name: string, size: number][] }): JSX.Element {
  const largest = [...sizes].sort((one, other) => other[1] - one[1]).slice(0, LARGEST_SHOWN);
  return <ul class="largest">{largest.map(([name, size]) => <li key={name}><span>{name}</span> {bytes(size)}</li>)}</ul>;
}

function Buckets({ snapshot }: { snapshot: Snapshot }): JSX.Element {
  const { buckets: rows, buckets_age_ms: ageMs } = snapshot;
  if (!rows) return <p class="hint">Loading …</p>;
  const total = snapshot.buckets_total ?? rows.length;
  const usage = snapshot.buckets_usage ?? { objects: sum(rows, (row) => row.objects), bytes: sum(rows, (row) => row.bytes) };
  const notes = [
    usage.noncurrent_bytes && `Old versions take ${bytes(usage.noncurrent_bytes)}.`,
    usage.upload_bytes && `Unfinished uploads take ${bytes(usage.upload_bytes)}.`,
    usage.unmeasured_buckets && `${plural(usage.unmeasured_buckets, "bucket")} not yet measured.`,
  ].filter(Boolean);
  return (
    <>
      {ageMs !== null && ageMs > BUCKETS_AGE_MAX_MS && <Stale ageMs={ageMs} cause="The manager is waiting for the list of buckets." />}
      <div class="figures">
        <Count value={total} noun="bucket" />
        <Count value={usage.objects} noun="object" />
        <Figure label="stored" parts={bytesParts(usage.bytes)} />
      </div>
      {total <= rows.length && <Largest sizes={rows.map((row) => [row.name, row.bytes])} />}
      {notes.length > 0 && <p class="hint">{notes.join(" ")}</p>}
      {total > rows.length && !snapshot.buckets_usage && <Cut rows={rows.length} command="ika s3 bucket ls" />}
    </>
  );
}

function Images(): JSX.Element {
  return (
    <Loaded query={useQuery<Image[]>("/images", {}, 60_000)}>{(images) => (
      <>
        <div class="figures">
          <Count value={images.length} noun="image" />
          <Count value={sum(images, (image) => image.snapshots)} noun="snapshot" />
          <Figure label="provisioned" parts={bytesParts(sum(images, (image) => image.size))} />
        </div>
        <Largest sizes={images.map((image) => [`${image.pool}/${image.name}`, image.size])} />
        <ImagesCut images={images} />
      </>
    )}</Loaded>
  );
}

function Volumes(): JSX.Element {
  const describe = (volumes: Volume[]): JSX.Element => {
    const known = volumes.filter((volume) => volume.bytes_used !== null);
    return (
      <>
        <div class="figures">
          <Count value={volumes.length} noun="volume" />
          <Figure label="files and folders" parts={[whole(sum(known, (volume) => volume.inodes))]} />
          <Figure label="stored" parts={bytesParts(sum(known, (volume) => volume.bytes_used))} />
        </div>
        <Largest sizes={known.map(({ fs, path, bytes_used: used }) => [path === "/" ? fs : fs + path, used ?? 0])} />
        {known.length < volumes.length && <p class="hint">The totals omit {whole(volumes.length - known.length)} without a report from a metadata server.</p>}
      </>
    );
  };
  return <Loaded query={useQuery<{ volumes: Volume[] }>("/volumes")}>{({ volumes }) => describe(volumes.filter((volume) => !volume.removed))}</Loaded>;
}

export function UserData({ snapshot, deployment }: { snapshot: Snapshot; deployment?: Deployment }): JSX.Element {
  const none = (command: string): JSX.Element => <p class="hint">{deployment ? <>None. Create one with <code>{command}</code>.</> : "Waiting for the monitors."}</p>;
  const link = (section: string): JSX.Element => <a href={`#/${section}`}>Show all</a>;
  return (
    <>
      <Card id="buckets" title="S3 buckets" note={link("s3")}><Buckets snapshot={snapshot} /></Card>
      <Card id="image-totals" title="Block images" note={deployment?.has_images && link("images")}>{deployment?.has_images ? <Images /> : none("ika image create")}</Card>
      <Card id="volume-totals" title="File volumes" note={deployment?.has_file_systems && link("files")}>{deployment?.has_file_systems ? <Volumes /> : none("ika fs volume create")}</Card>
    </>
  );
}
