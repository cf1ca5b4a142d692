// Files and folders that the user drops on the page.
import { useEffect, useState } from "preact/hooks";
import { plural } from "../format.js";
import { OBJECTS_MAX } from "./listing";

/** A file, and its path from the chosen folder on. */
export interface Chosen {
  name: string;
  file: File;
}

const isDirectory = (entry: FileSystemEntry): entry is FileSystemDirectoryEntry => entry.isDirectory;

async function* childrenOf(directory: FileSystemDirectoryEntry): AsyncGenerator<FileSystemEntry> {
  const reader = directory.createReader();
  // Each call returns only some of the entries.
  for (;;) {
    const entries = await new Promise<FileSystemEntry[]>((resolve, reject) => { reader.readEntries(resolve, reject); });
    if (entries.length === 0) return;
    yield* entries;
  }
}

/** Fails if it cannot read an entry, so that no file is left out unnoticed. */
export async function filesOf(entries: FileSystemEntry[], stop: AbortSignal): Promise<Chosen[]> {
  const chosen: Chosen[] = [];
  const pending = entries.map((entry) => ({ entry, name: entry.name }));
  // The loop also visits the entries that it adds.
  for (const { entry, name } of pending) {
    stop.throwIfAborted();
    if (chosen.length === OBJECTS_MAX) throw new Error(`choose at most ${plural(OBJECTS_MAX, "file")}, or use an S3 client`);
    try {
      if (isDirectory(entry)) {
        for await (const child of childrenOf(entry)) pending.push({ entry: child, name: `${name}/${child.name}` });
      } else {
        chosen.push({ name, file: await new Promise<File>((resolve, reject) => { (entry as FileSystemFileEntry).file(resolve, reject); }) });
      }
    } catch {
      throw new Error(`the browser cannot read ${name}; try Upload folder`);
    }
  }
  return chosen;
}

/** Accepts drops anywhere on the page, where the browser would open the file instead. Returns whether files hover there. */
export function useDrop(receive: (entries: FileSystemEntry[]) => void): boolean {
  const [isHovering, setHovering] = useState(false);
  useEffect(() => {
    const handle = (event: DragEvent): void => {
      const data = event.dataTransfer;
      const isOnInput = event.target instanceof HTMLInputElement && event.target.type === "file";
      if (!data?.types.includes("Files") || isOnInput) return;
      event.preventDefault();
      const isWelcome = !document.querySelector("dialog[open]");
      data.dropEffect = isWelcome ? "copy" : "none";
      setHovering(isWelcome && event.type === "dragover");
      if (isWelcome && event.type === "drop") receive([...data.items].flatMap((item) => item.webkitGetAsEntry() ?? []));
    };
    const types = ["dragover", "dragleave", "drop"] as const;
    for (const type of types) window.addEventListener(type, handle);
    return () => {
      for (const type of types) window.removeEventListener(type, handle);
    };
  }, [receive]);
  return isHovering;
}
