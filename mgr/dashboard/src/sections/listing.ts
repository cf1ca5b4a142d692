// Lists all objects below a prefix, for the effect of an upload or a deletion.
import { get, path } from "../api";
import type { Item } from "../transfer";

/** The objects of one upload or deletion, which the page holds in memory. */
export const OBJECTS_MAX = 100_000;

/** Undefined if there are more than `countMax`. */
export async function listAll(bucket: string, prefix: string, countMax: number, stop: AbortSignal): Promise<Item[] | undefined> {
  const all: Item[] = [];
  let token: string | null = "";
  while (token !== null) {
    const page: { objects: Item[]; next_token: string | null } = await get(path`/s3/buckets/${bucket}/objects`, { prefix, token, recursive: "true" }, stop);
    all.push(...page.objects);
    if (all.length > countMax) return undefined;
    token = page.next_token;
  }
  return all;
}
