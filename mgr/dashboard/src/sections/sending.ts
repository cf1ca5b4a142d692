// The requests of an upload. Small files share a request, and large ones are sent in parts.
import { Busy, type Reply, type Values, path, post, remove, upload } from "../api";
import type { Item, Transfer } from "../transfer";

export interface Upload extends Item {
  file: File;
}

const BATCH_BYTES_MAX = 8 * 1024 * 1024;
const PART_BYTES = 32 * 1024 * 1024;
const PARTS_MAX = 10_000;
export const FILE_BYTES_MAX = PART_BYTES * PARTS_MAX;
const BUSY_PAUSE_MS = 1000;
const BUSY_ATTEMPTS_MAX = 60;

/** Repeats a request while the uploads of other pages occupy the manager. */
async function patiently<T>(request: () => Promise<Reply<T>>, stop: AbortSignal): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    stop.throwIfAborted();
    try {
      return (await request()).result;
    } catch (error) {
      if (!(error instanceof Busy) || attempt === BUSY_ATTEMPTS_MAX) throw error;
    }
    await new Promise((resume) => window.setTimeout(resume, BUSY_PAUSE_MS));
  }
}

/** A request with a file that has vanished would fail like a lost connection, so the content is read first. */
const read = (content: Blob): Promise<ArrayBuffer> => content.arrayBuffer().catch(() => {
  throw new Error("cannot read the file; if it has changed, choose it again");
});

async function sendParts(bucket: string, { key, file }: Upload, stop: AbortSignal, sent: (bytes: number) => void): Promise<void> {
  const route = path`/s3/buckets/${bucket}/upload`;
  const begun: Values = { key, ...(await post<{ upload: string }>(path`/s3/buckets/${bucket}/uploads`, { key, content_type: file.type })).result };
  try {
    const etags: string[] = [];
    for (let start = 0; start < file.size; start += PART_BYTES) {
      const part = { ...begun, part: String(etags.length + 1) };
      const content = await read(file.slice(start, start + PART_BYTES));
      etags.push((await patiently(() => upload<{ etag: string }>(route, part, content, stop), stop)).etag);
      sent(content.byteLength);
    }
    await post(route, { ...begun, etags: etags.join(",") });
  } catch (error) {
    // The first error is the one to show.
    await Promise.allSettled([remove(route, begun)]);
    throw error;
  }
}

async function sendTogether(bucket: string, prefix: string, batch: Upload[], stop: AbortSignal): Promise<(string | null)[]> {
  const errors = new Map<Upload, string | null>();
  const readable: [Upload, ArrayBuffer][] = [];
  await Promise.all(batch.map((item) => read(item.file).then(
    (content) => readable.push([item, content]),
    (error: unknown) => errors.set(item, (error as Error).message),
  )));
  if (readable.length > 0) {
    const list = readable.map(([{ key, file }, content]) => ({ name: key.slice(prefix.length), size: content.byteLength, content_type: file.type }));
    const body = new Blob([JSON.stringify(list), "\n", ...readable.map(([, content]) => content)]);
    const result = await patiently(() => upload<{ errors: (string | null)[] }>(path`/s3/buckets/${bucket}/objects`, { prefix }, body), stop);
    for (const [index, error] of result.errors.entries()) errors.set((readable[index] as [Upload, ArrayBuffer])[0], error);
  }
  return batch.map((item) => (errors.has(item) ? errors.get(item) ?? null : "the manager has reported no result"));
}

/** Every key begins with `prefix`, which the audit log shows. */
export function uploadTransfer(bucket: string, prefix: string, items: Upload[]): Transfer<Upload> {
  return {
    items,
    verb: "uploaded",
    batchBytesMax: BATCH_BYTES_MAX,
    weight: (item) => item.size,
    async send(batch, stop, sent) {
      const [first] = batch;
      if (!first || first.size <= PART_BYTES) return sendTogether(bucket, prefix, batch, stop);
      await sendParts(bucket, first, stop, sent);
      return [null];
    },
  };
}
