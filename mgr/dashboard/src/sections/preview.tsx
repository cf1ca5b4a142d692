// Shows an object without letting the browser interpret it.
//
// The name and the content type are ignored. The content becomes either pixels on a canvas or a text node, and never gets
// a URL, so HTML and SVG appear as their source.
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { download, messageOf } from "../api";
import { bytes } from "../format.js";

const TEXT_BYTES_MAX = 256 * 1024;
const IMAGE_BYTES_MAX = 16 * 1024 * 1024;
/** The longer side of the canvas. */
const PIXELS_MAX = 2048;
/** The first bytes of PNG, JPEG, GIF, WebP, AVIF and BMP. */
const IMAGE_SIGNATURE = /^(89504e47|ffd8ff|474946383[79]61|52494646.{8}57454250|.{8}66747970617669|424d.{8}00000000)/;

type Content = { image: ImageBitmap } | { text: string; isCut: boolean } | { problem: string };

const isImage = (start: Uint8Array): boolean => IMAGE_SIGNATURE.test(Array.from(start.subarray(0, 12), (byte) => byte.toString(16).padStart(2, "0")).join(""));

/** Undefined for binary data. */
function decode(content: Uint8Array, isCut: boolean): string | undefined {
  const mark = content.subarray(0, 2).join();
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[mark] ?? "utf-8";
  const text = new TextDecoder(encoding).decode(content, { stream: isCut });
  return text.includes("\0") ? undefined : text;
}

async function load(source: string, stop: AbortSignal): Promise<Content> {
  const reader = (await download(source, stop)).getReader();
  const chunks: BlobPart[] = [];
  let length = 0;
  /** Returns whether the object has more than `bytesMax`. */
  async function readUpTo(bytesMax: number): Promise<boolean> {
    while (length <= bytesMax) {
      const { value } = await reader.read();
      if (!value) return false;
      chunks.push(value);
      length += value.length;
    }
    return true;
  }
  try {
    const isCut = await readUpTo(TEXT_BYTES_MAX);
    const start = new Uint8Array(await new Blob(chunks).slice(0, TEXT_BYTES_MAX).arrayBuffer());
    if (!isImage(start)) {
      const text = decode(start, isCut);
      return text === undefined ? { problem: "This object is neither text nor an image in a known format." } : { text, isCut };
    }
    if (await readUpTo(IMAGE_BYTES_MAX)) return { problem: `Images of more than ${bytes(IMAGE_BYTES_MAX)} have no preview.` };
    return await createImageBitmap(new Blob(chunks)).then((image) => ({ image }), () => ({ problem: "The browser cannot decode this image." }));
  } finally {
    await reader.cancel();
  }
}

function Picture({ image, name }: { image: ImageBitmap; name: string }): JSX.Element {
  const canvas = useRef<HTMLCanvasElement>(null);
  const scale = Math.min(1, PIXELS_MAX / Math.max(image.width, image.height));
  const width = Math.ceil(image.width * scale);
  const height = Math.ceil(image.height * scale);
  useEffect(() => {
    canvas.current?.getContext("2d")?.drawImage(image, 0, 0, width, height);
    return () => { image.close(); };
  }, [image]);
  return <><canvas ref={canvas} width={width} height={height} role="img" aria-label={name} /><p class="hint">{image.width} × {image.height} pixels</p></>;
}

export function Preview({ name, source, close }: { name: string; source: string; close: () => void }): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const [content, setContent] = useState<Content>();
  useEffect(() => {
    const controller = new AbortController();
    dialog.current?.showModal();
    load(source, controller.signal).then(setContent, (error: unknown) => { setContent({ problem: messageOf(error) }); });
    return () => { controller.abort(); };
  }, [source]);
  return (
    <dialog ref={dialog} class="card preview" onClose={close} aria-label={`Preview of ${name}`}>
      <h3>{name}</h3>
      {!content && <p class="hint loading">Loading …</p>}
      {content && "image" in content && <Picture image={content.image} name={name} />}
      {content && "text" in content && (
        <>
          {content.text ? <pre>{content.text}</pre> : <p class="hint">This object is empty.</p>}
          {content.isCut && <p class="hint">The preview ends after {bytes(TEXT_BYTES_MAX)}.</p>}
        </>
      )}
      {content && "problem" in content && <p class="effect" role="status">{content.problem}</p>}
      <div class="buttons">
        <button type="button" class="plain" onClick={close}>Close</button>
        <a class="button" href={source} download={name.replace(/.*\//s, "")}>Download</a>
      </div>
    </dialog>
  );
}
