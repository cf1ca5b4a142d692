// File systems with their volumes and metadata servers.
import type { JSX } from "preact";
import { path, post, useQuery } from "../api";
import { Action } from "../change";
import { bytes } from "../format.js";
import { Card } from "../parts.jsx";
import { Loaded, Table, bytesColumn, countColumn } from "../table";

interface FileSystem {
  name: string;
  metadata_pool: string;
  data_pools: string[];
}

export interface Volume {
  fs: string;
  removed: boolean;
  path: string;
  state: string;
  mds: string | null;
  bytes_used: number | null;
  bytes_quota?: number;
  inodes: number | null;
  clients?: number;
}

export function FileSystems(): JSX.Element {
  const query = useQuery<FileSystem[]>("/filesystems");
  const create = (
    <Action
      label="Create file system"
      title="Create a file system"
      fields={[{ name: "name", label: "Name" }]}
      effect={({ name }) => `File system ${name} will get a metadata pool and a data pool. It needs a running metadata server.`}
      apply={(values) => post("/filesystems", values)}
    />
  );
  return (
    <>
      <Card id="file-systems" title="File systems" note={create} wide>
        <Loaded query={query}>{(all) => (
          <Table rows={all} empty="No file systems." columns={[
            ["Name", (fs) => fs.name],
            ["Metadata pool", (fs) => fs.metadata_pool],
            ["Data pools", (fs) => fs.data_pools.join(", ")],
          ]} />
        )}</Loaded>
      </Card>
      {query.data?.map(({ name }) => <Volumes key={name} fs={name} />)}
    </>
  );
}

function Volumes({ fs }: { fs: string }): JSX.Element {
  const create = (
    <Action
      label="Create subvolume"
      title={`Create a subvolume of ${fs}`}
      fields={[{ name: "sub_name", label: "Name" }, { name: "size", label: "Quota", hint: "none", optional: true }]}
      effect={({ sub_name: name, size }) => `/volumes/${name} will be an empty volume with ${size ? `a quota of ${size}` : "no quota"}.`}
      apply={(values) => post(path`/filesystems/${fs}/subvolumes`, values)}
    />
  );
  return (
    <Card id={`fs-${fs}`} title={`Volumes of ${fs}`} note={create} wide>
      <Loaded query={useQuery<{ volumes: Volume[] }>(path`/filesystems/${fs}`, {}, 3000)}>{({ volumes }) => (
        <Table rows={volumes} columns={[
          ["Path", (volume) => volume.path],
          ["State", (volume) => <span class={`badge small ${volume.state === "active" ? "clean" : "degraded"}`}>{volume.state}</span>],
          ["Metadata server", (volume) => volume.mds ?? "–"],
          bytesColumn("Used", (volume: Volume) => volume.bytes_used),
          ["Quota", (volume) => (volume.bytes_quota ? bytes(volume.bytes_quota) : "–"), "number", (volume) => volume.bytes_quota],
          countColumn("Inodes", (volume: Volume) => volume.inodes),
          ["Clients", (volume) => volume.clients ?? 0, "number"],
        ]} />
      )}</Loaded>
    </Card>
  );
}
