// Block images.
import type { JSX } from "preact";
import { path, post, remove, useQuery } from "../api";
import { Action } from "../change";
import { bytes } from "../format.js";
import { Card } from "../parts.jsx";
import type { SectionProps } from "../snapshot";
import { Cut, Loaded, Table, bytesColumn, dateColumn } from "../table";

export interface Image {
  pool: string;
  name: string;
  size: number;
  data_pool: string | null;
  snapshots: number;
  parent: string | null;
  created_ms: number;
}

/** The manager's list ends at this length. */
const LISTED_MAX = 500;

export function ImagesCut({ images }: { images: Image[] }): JSX.Element | null {
  return images.length >= LISTED_MAX ? <Cut rows={images.length} command="ika image ls" /> : null;
}

export function Images({ snapshot }: SectionProps): JSX.Element {
  const query = useQuery<Image[]>("/images", {}, 30_000);
  // The names of the pools of S3 and of jobs begin with a dot.
  const pools = snapshot.pools.map((pool) => pool.name).filter((name) => !name.startsWith("."));
  const available = (name: string): string => bytes(snapshot.pools.find((pool) => pool.name === name)?.available ?? 0);
  const create = (
    <Action
      label="Create image"
      title="Create a block image"
      fields={[
        { name: "name", label: "Name" },
        { name: "size", label: "Size", hint: "such as 10G" },
        { name: "pool", label: "Pool", choices: pools },
        { name: "data_pool", label: "Separate data pool", choices: ["", ...pools], optional: true },
      ]}
      effect={({ pool, name, size, data_pool: data }) =>
        `Image ${pool}/${name} will offer ${size}, and use space only as it is written. Its pool has ${available(data || pool)} available.`}
      apply={(values) => post("/images", values)}
    />
  );
  return (
    <Card id="images" title="Block images" note={pools.length > 0 && create} wide>
      <Loaded query={query}>{(images) => (
        <Table rows={images} empty={pools.length > 0 ? "No images." : "No images. The command ika image create disk1 --size 10G creates the first one, with its pool."} columns={[
          ["Name", (image) => `${image.pool}/${image.name}`],
          bytesColumn("Size", (image: Image) => image.size),
          ["Snapshots", (image) => image.snapshots, "number"],
          ["Data pool", (image) => image.data_pool ?? "–"],
          ["Parent", (image) => image.parent ?? "–"],
          dateColumn("Created", (image: Image) => image.created_ms),
          ["", (image) => <Changes image={image} />, "number"],
        ]} />
      )}</Loaded>
      <ImagesCut images={query.data ?? []} />
    </Card>
  );
}

function Changes({ image }: { image: Image }): JSX.Element {
  const [route, name] = [path`/images/${image.pool}/${image.name}`, `${image.pool}/${image.name}`];
  return (
    <>
      <Action
        label="Snapshot"
        title={`Create a snapshot of ${name}`}
        fields={[{ name: "snapshot", label: "Name" }]}
        effect={({ snapshot }) => `${name}@${snapshot} will keep the current content. Later writes use additional space.`}
        apply={(values) => post(`${route}/snapshots`, values)}
      />
      <Action
        label="Grow"
        title={`Grow ${name}`}
        fields={[{ name: "size", label: "New size", hint: "such as 20G" }]}
        effect={({ size }) => `The image will grow from ${bytes(image.size)} to ${size}. A smaller size is refused.`}
        apply={(values) => post(`${route}/size`, values)}
      />
      <Action
        label="Trash"
        title={`Move ${name} to the trash`}
        effect={() => "The image keeps its data and can be restored until the trash is purged."}
        apply={() => remove(route)}
      />
    </>
  );
}
