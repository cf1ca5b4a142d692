// Uploads files into a prefix of a bucket.
import type { JSX } from "preact";
import { type Values, get, path, post, remove, upload } from "../api";
import { Action, type Outcome } from "../change";
import { bytes, percent } from "../format.js";

const PART_BYTES = 32 * 1024 * 1024;
const PARTS_MAX = 10_000;
const FILES_MAX = 100;

async function send(bucket: string, key: string, file: File, progress: (text: string) => void): Promise<void> {
  const object: Values = { key, content_type: file.type };
  progress(`${file.name} …`);
  if (file.size <= PART_BYTES) {
    await upload(path`/s3/buckets/${bucket}/object`, object, file);
    return;
  }
  const route = path`/s3/buckets/${bucket}/upload`;
  const begun = { key, ...(await post<{ upload: string }>(path`/s3/buckets/${bucket}/uploads`, object)).result };
  try {
    const etags: string[] = [];
    for (let start = 0; start < file.size; start += PART_BYTES) {
      progress(`${file.name}: ${percent(start, file.size)}`);
      const part = { ...begun, part: String(etags.length + 1) };
      etags.push((await upload<{ etag: string }>(route, part, file.slice(start, start + PART_BYTES))).result.etag);
    }
    await post(route, { ...begun, etags: etags.join(",") });
  } catch (error) {
    // The first error is the one to show.
    await Promise.allSettled([remove(route, begun)]);
    throw error;
  }
}

export function Upload({ bucket, prefix }: { bucket: string; prefix: string }): JSX.Element {
  const keyOf = (directory: string, file: File): string => prefix + directory.replace(/^\/+/, "").replace(/[^/]$/, "$&/") + file.name;

  async function describe(key: string, file: File): Promise<string> {
    if (file.size > PART_BYTES * PARTS_MAX) throw new Error(`${file.name} has more than ${bytes(PART_BYTES * PARTS_MAX)}; use an S3 client`);
    // A user may be allowed to write, but not to list.
    const replaces = await get<{ objects: { key: string; size: number }[] }>(path`/s3/buckets/${bucket}/objects`, { prefix: key }).then(
      ({ objects: [first] }) => (first?.key === key ? `, replacing an object of ${bytes(first.size)}` : ""),
      () => ", replacing any object of that name",
    );
    return `${bytes(file.size)} will be stored as ${key}${replaces}.`;
  }

  async function effect({ directory }: Record<"file" | "directory", string>, files: File[]): Promise<string> {
    if (files.length > FILES_MAX) throw new Error(`choose at most ${String(FILES_MAX)} files, or use an S3 client`);
    return (await Promise.all(files.map((file) => describe(keyOf(directory, file), file)))).join("\n");
  }

  async function apply({ directory }: Record<"file" | "directory", string>, files: File[], progress: (text: string) => void): Promise<Outcome> {
    for (const file of files) await send(bucket, keyOf(directory, file), file, progress);
    return { message: `${files.map((file) => file.name).join(", ")} uploaded` };
  }

  return (
    <Action
      label="Upload"
      title={`Upload to ${bucket}/${prefix}`}
      fields={[{ name: "file", label: "Files", kind: "file" }, { name: "directory", label: "Directory", hint: "optional, such as 2026/june", optional: true }]}
      effect={effect}
      apply={apply}
    />
  );
}
