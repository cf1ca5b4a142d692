// Runs an upload or a deletion of many objects in batches. It knows neither the API nor the page.
import { messageOf } from "./api";

export interface Item {
  key: string;
  size: number;
}

export interface Transfer<T extends Item = Item> {
  items: T[];
  verb: "uploaded" | "deleted";
  /** The bytes that an item adds to a request. An item of more than `batchBytesMax` is a batch of its own. */
  weight(item: T): number;
  batchBytesMax: number;
  /** Returns null or an error for each item. `sent` reports the bytes of a batch that is not yet complete. */
  send(batch: T[], stop: AbortSignal, sent: (bytes: number) => void): Promise<(string | null)[]>;
}

export interface Tally {
  done: Item[];
  /** Includes the parts of large files. */
  bytes: number;
  failures: { item: Item; error: string }[];
}

/** The manager's limit. */
const BATCH_ITEMS_MAX = 100;
/** Half of the uploads that a manager accepts, so that another user is not locked out. */
const CONCURRENT_BATCHES = 2;

export const totalSize = (items: Item[]): number => items.reduce((sum, item) => sum + item.size, 0);

function* batchesOf(transfer: Transfer, items: Item[]): Generator<Item[]> {
  let batch: Item[] = [];
  let bytes = 0;
  for (const item of items) {
    const weight = transfer.weight(item);
    if (batch.length === BATCH_ITEMS_MAX || (batch.length > 0 && bytes + weight > transfer.batchBytesMax)) {
      yield batch;
      batch = [];
      bytes = 0;
    }
    batch.push(item);
    bytes += weight;
  }
  if (batch.length > 0) yield batch;
}

/** Sends the items that `earlier` has not done. After `stop`, it waits for the running batches, so the tally is exact. */
export async function run(transfer: Transfer, earlier: Item[], stop: AbortSignal, report: (tally: Tally) => void): Promise<void> {
  const tally: Tally = { done: [...earlier], bytes: totalSize(earlier), failures: [] };
  const finished = new Set(earlier);
  const batches = batchesOf(transfer, transfer.items.filter((item) => !finished.has(item)));

  async function settle(batch: Item[]): Promise<void> {
    let partial = 0;
    const sent = (bytes: number): void => {
      partial += bytes;
      tally.bytes += bytes;
      report({ ...tally });
    };
    const errors = await transfer.send(batch, stop, sent).catch((error: unknown) => (error === stop.reason ? [] : batch.map(() => messageOf(error))));
    tally.bytes -= partial;
    for (const [index, item] of batch.entries()) {
      const error = errors[index];
      if (typeof error === "string") tally.failures.push({ item, error });
      if (error !== null) continue;
      tally.done.push(item);
      tally.bytes += item.size;
    }
    report({ ...tally });
  }

  async function work(): Promise<void> {
    for (const batch of batches) {
      if (stop.aborted) return;
      await settle(batch);
    }
  }

  report({ ...tally });
  await Promise.all(Array.from({ length: CONCURRENT_BATCHES }, work));
}
