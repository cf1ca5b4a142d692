// The dialogs that upload files and folders into a prefix of a bucket.
import type { JSX } from "preact";
import { useCallback, useContext } from "preact/hooks";
import { Action, type Change, type Field, OpenChange } from "../change";
import { bytes, plural } from "../format.js";
import { type Item, totalSize } from "../transfer";
import { type Chosen, filesOf, useDrop } from "./dropping";
import { OBJECTS_MAX, listAll } from "./listing";
import { FILE_BYTES_MAX, type Upload, uploadTransfer } from "./sending";

/** Bounds on the search for the objects that an upload replaces. */
const LISTINGS_MAX = 50;
const LISTED_MAX = 20_000;

/** The files and folders at the top of an upload. A folder ends with a slash. */
const topsOf = (chosen: Chosen[]): string[] => [...new Set(chosen.map(({ name }) => name.replace(/\/.*/s, "/")))];

/** Undefined if there are too many objects to compare with. */
async function replacedBy(bucket: string, prefixes: string[], items: Item[], stop: AbortSignal): Promise<Item[] | undefined> {
  const existing = new Map<string, Item>();
  for (const prefix of prefixes) {
    const found = await listAll(bucket, prefix, LISTED_MAX - existing.size, stop);
    if (!found) return undefined;
    for (const object of found) existing.set(object.key, object);
  }
  return items.flatMap(({ key }) => existing.get(key) ?? []);
}

function check(items: Upload[]): void {
  if (items.length === 0) throw new Error("there are no files to upload; S3 does not store empty folders");
  if (items.length > OBJECTS_MAX) throw new Error(`choose at most ${plural(OBJECTS_MAX, "file")}, or use an S3 client`);
  const keys = new Set<string>();
  for (const { key, size } of items) {
    if (size > FILE_BYTES_MAX) throw new Error(`${key} has more than ${bytes(FILE_BYTES_MAX)}; use an S3 client`);
    if (keys.has(key)) throw new Error(`two files would both be stored as ${key}; rename one of them`);
    keys.add(key);
  }
}

function describe(items: Item[], place: string, replaced: Item[] | undefined): string {
  const size = bytes(totalSize(items));
  const stored = items.length === 1 ? `${size} will be stored as ${items[0]?.key ?? ""}` : `${plural(items.length, "file")} with ${size} will be stored in ${place}`;
  if (!replaced) return `${stored}, replacing any object of the same name.`;
  if (replaced.length === 0) return `${stored}.`;
  return `${stored}, replacing ${replaced.length === 1 ? "an object" : plural(replaced.length, "object")} of ${bytes(totalSize(replaced))}.`;
}

function uploading(bucket: string, prefix: string, choose: (files: File[], stop: AbortSignal) => Promise<Chosen[]>, fields?: Field<string>[]): Change {
  let items: Upload[] = [];
  let common = "";
  return {
    title: `Upload to ${bucket}/${prefix}`,
    fields,
    async effect({ directory = "" }, files, closed) {
      const base = prefix + directory.replace(/^\/+/, "").replace(/[^/]$/, "$&/");
      const chosen = await choose(files, closed);
      const tops = topsOf(chosen).map((top) => base + top);
      items = chosen.map(({ name, file }) => ({ key: base + name, size: file.size, file })).sort((one, other) => (one.key < other.key ? -1 : 1));
      check(items);
      common = tops.length === 1 ? tops.join() : base;
      // A user may be allowed to write, but not to list.
      const replaced = await replacedBy(bucket, tops.length > LISTINGS_MAX ? [base] : tops, items, closed).catch(() => undefined);
      return describe(items, `${bucket}/${common}`, replaced);
    },
    apply: () => Promise.resolve(uploadTransfer(bucket, common, items)),
  };
}

/** Chromium turns the backslashes of a path into slashes, but not those of a name. */
const pathOf = ({ webkitRelativePath: path, name }: File): string => path.slice(0, -name.length) + name;
const picked = (files: File[]): Promise<Chosen[]> => Promise.resolve(files.map((file) => ({ name: pathOf(file), file })));

const DIRECTORY: Field<string> = { name: "directory", label: "Store in the folder", hint: "optional, such as 2026/june", optional: true };

export function Uploads({ bucket, prefix }: { bucket: string; prefix: string }): JSX.Element {
  const open = useContext(OpenChange);
  const isHovering = useDrop(useCallback((entries) => open?.(uploading(bucket, prefix, (_, stop) => filesOf(entries, stop))), [open, bucket, prefix]));
  return (
    <>
      {isHovering && <div class="drop-target">Drop to upload to {bucket}/{prefix}</div>}
      <Action label="Upload" {...uploading(bucket, prefix, picked, [{ name: "file", label: "Files", kind: "file" }, DIRECTORY])} />
      <Action label="Upload folder" {...uploading(bucket, prefix, picked, [{ name: "folder", label: "Folder", kind: "folder" }, DIRECTORY])} />
    </>
  );
}
