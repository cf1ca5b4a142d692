// Pools, with their settings and quotas.
import type { JSX } from "preact";
import { type Reply, type Values, path, post, remove, useQuery } from "../api";
import { Action } from "../change";
import { bytes, plural } from "../format.js";
import { Card } from "../parts.jsx";
import type { Pool, SectionProps } from "../snapshot";
import { Table, bytesColumn, countColumn } from "../table";
import { dryRun } from "./dry-run";

const REPLICATED = "replicated";
const ERASURE = "erasure: ";
const SETTINGS = ["size", "min_size", "pg_num", "pg_autoscale_mode", "compression_mode", "failure_domain", "crush_rule"];

function creation({ pool, kind, pg_num }: Record<"pool" | "kind" | "pg_num", string>): Values {
  return kind === REPLICATED ? { pool, pg_num } : { pool, pg_num, pool_type: "erasure", erasure_code_profile: kind.slice(ERASURE.length) };
}

export function Pools({ snapshot }: SectionProps): JSX.Element {
  const profiles = useQuery<string[]>("/erasure-code-profiles").data ?? [];
  const free = bytes(snapshot.capacity.total - snapshot.capacity.used);
  const create = (
    <Action
      label="Create pool"
      title="Create a pool"
      fields={[
        { name: "pool", label: "Name" },
        { name: "kind", label: "Redundancy", choices: [REPLICATED, ...profiles.map((profile) => ERASURE + profile)] },
        { name: "pg_num", label: "Placement groups", hint: "automatic", optional: true },
      ]}
      effect={async (values) => {
        await post("/pools", { ...creation(values), dry_run: "true" });
        return `The cluster can place pool ${values.pool} (${values.kind}). It starts empty and shares ${free} of free raw space.`;
      }}
      apply={(values) => post("/pools", creation(values))}
    />
  );
  return (
    <Card id="pool-list" title="Pools" note={create} wide>
      <Table rows={snapshot.pools} columns={[
        ["Name", (pool) => pool.name],
        ["Rule", (pool) => pool.rule],
        ["Size / min", (pool) => `${String(pool.size)} / ${String(pool.min_size)}`, "number"],
        ["PGs", (pool) => pool.pg_num, "number"],
        countColumn("Pool objects", (pool: Pool) => pool.objects),
        bytesColumn("Stored", (pool: Pool) => pool.stored),
        bytesColumn("Raw used", (pool: Pool) => pool.used),
        bytesColumn("Available", (pool: Pool) => pool.available),
        ["", (pool) => <Changes pool={pool} />, "number"],
      ]} />
    </Card>
  );
}

/** A pool of indexes has only omap data, so its size says nothing about its worth. */
function deletionEffect({ objects, used, applications }: Pool): string {
  const services: Record<string, string> = { rgw: "S3 buckets, indexes or objects", rbd: "block images", cephfs: "a file system" };
  const content = applications.map((name) => services[name] ?? `the application ${name}`).join(" and ");
  return [
    content && `This pool is tagged for ${content}. The monitors refuse to delete it while S3, a file system or an open image uses it.`,
    `${plural(objects, "object")} will be destroyed, with their snapshots and omap data.${used > 0 ? ` They use ${bytes(used)} of raw space.` : ""} This cannot be undone.`,
  ].filter(Boolean).join("\n");
}

function Changes({ pool }: { pool: Pool }): JSX.Element {
  const route = path`/pools/${pool.name}`;
  const destroy = ({ pool2 }: Record<"pool2", string>): Promise<Reply> => remove(route, { pool2, yes_i_really_really_mean_it: "true" });
  return (
    <>
      <Action
        label="Set"
        title={`Change a setting of ${pool.name}`}
        fields={[{ name: "var", label: "Setting", choices: SETTINGS }, { name: "val", label: "Value" }]}
        effect={(values) => dryRun(`${route}/settings`, values)}
        apply={(values) => post(`${route}/settings`, values)}
      />
      <Action
        label="Quota"
        title={`Set the quota of ${pool.name}`}
        fields={[{ name: "val", label: "Bytes", hint: "such as 100G; 0 removes the quota" }]}
        effect={({ val }) => `The pool stores ${bytes(pool.stored)}. ${val === "0" ? "It will have no quota." : `Writes will stop at ${val}.`}`}
        apply={({ val }) => post(`${route}/quota`, { field: "max_bytes", val })}
      />
      <Action
        label="Delete"
        title={`Delete pool ${pool.name}`}
        danger
        fields={[{ name: "pool2", label: "Type the pool's name to confirm" }]}
        effect={() => deletionEffect(pool)}
        apply={destroy}
      />
    </>
  );
}
