// Deletes several objects and folders of a bucket.
import { path, post } from "../api";
import type { Change } from "../change";
import { bytes, plural } from "../format.js";
import { type Item, type Transfer, totalSize } from "../transfer";
import { OBJECTS_MAX, listAll } from "./listing";

/** Half of the manager's limit for the body. */
const BATCH_BYTES_MAX = 256 * 1024;
const NAMES_SHOWN_MAX = 5;

/** An object, or without a size a folder. */
interface Target {
  key: string;
  size?: number | null;
}

async function expand(bucket: string, targets: Target[], stop: AbortSignal): Promise<Item[]> {
  let items: Item[] = [];
  for (const { key, size } of targets) {
    const found = size === undefined ? await listAll(bucket, key, OBJECTS_MAX - items.length, stop) : [{ key, size: size ?? 0 }];
    if (!found) throw new Error(`the selection has more than ${plural(OBJECTS_MAX, "object")}; use a lifecycle rule or an S3 client`);
    items = items.concat(found);
  }
  if (items.length === 0) throw new Error("the selection no longer has objects");
  return items;
}

function transferOf(bucket: string, items: Item[]): Transfer {
  return {
    items,
    verb: "deleted",
    batchBytesMax: BATCH_BYTES_MAX,
    weight: ({ key }) => new TextEncoder().encode(JSON.stringify(JSON.stringify(key))).length,
    async send(batch) {
      const keys = JSON.stringify(batch.map(({ key }) => key));
      return (await post<{ errors: (string | null)[] }>(path`/s3/buckets/${bucket}/delete`, { keys })).result.errors;
    },
  };
}

/** Deletes only the keys that the effect has counted, and none that are added to a folder later. */
export function deletion(bucket: string, targets: Target[]): Change {
  let items: Item[] = [];
  const names = targets.slice(0, NAMES_SHOWN_MAX).map(({ key }) => key);
  if (targets.length > names.length) names.push(`… and ${plural(targets.length - names.length, "other")}`);
  return {
    title: `Delete from ${bucket}`,
    danger: true,
    async effect(_values, _files, closed) {
      items = await expand(bucket, targets, closed);
      const sum = `${plural(items.length, "object")} with ${bytes(totalSize(items))} will be deleted.`;
      return `${sum} Only a versioned bucket keeps the content.\n\n${names.join("\n")}`;
    },
    apply: () => Promise.resolve(transferOf(bucket, items)),
  };
}
