// The busiest pools, clients, images and buckets.
import type { JSX } from "preact";
import { useQuery } from "../api";
import { bytesRate } from "../format.js";
import { RequestDetails } from "../gateways";
import { Card } from "../parts.jsx";
import { Loaded, Table, countColumn } from "../table";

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
      <RequestDetails />
      {TABLES.map(([key, title]) => (
        <Card key={key} id={`top-${key}`} title={title} note={query.data?.warnings[0]}>
          <Loaded query={query}>{(top) => (
            <Table rows={top[key]} empty="No operations." columns={[
              ["Name", (row) => row.name],
              countColumn("Reads/s", (row: Row) => row.read_ops),
              countColumn("Writes/s", (row: Row) => row.write_ops),
              ["Written", (row) => bytesRate(row.write_bytes), "number", (row) => row.write_bytes],
            ]} />
          )}</Loaded>
        </Card>
      ))}
    </div>
  );
}
