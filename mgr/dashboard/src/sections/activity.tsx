// The busiest pools, clients, images and buckets.
import type { JSX } from "preact";
import { useQuery } from "../api";
import { bytesRate, count } from "../format.js";
import { Card } from "../parts.jsx";
import { Loaded, Table } from "../table";

interface Row {
  name: string;
  read_ops: number;
  write_ops: number;
  write_bytes: number;
}

const TABLES = [["pools", "Pools"], ["clients", "Clients"], ["images", "Images"], ["buckets", "Bucket indexes"]] as const;

export function Activity(): JSX.Element {
  const query = useQuery<Record<(typeof TABLES)[number][0], Row[]> & { warnings: string[] }>("/top", {}, 2000);
  return (
    <div class="half">
      {TABLES.map(([key, title]) => (
        <Card key={key} id={`top-${key}`} title={title} note={query.data?.warnings[0]}>
          <Loaded query={query}>{(top) => (
            <Table rows={top[key]} empty="No operations." columns={[
              ["Name", (row) => row.name],
              ["Reads/s", (row) => count(row.read_ops), "number"],
              ["Writes/s", (row) => count(row.write_ops), "number"],
              ["Written", (row) => bytesRate(row.write_bytes), "number"],
            ]} />
          )}</Loaded>
        </Card>
      ))}
    </div>
  );
}
