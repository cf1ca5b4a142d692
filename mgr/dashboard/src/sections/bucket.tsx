// One bucket. The URL fragment is #/s3/BUCKET/PREFIX/VIEW.
import type { JSX } from "preact";
import { path } from "../api";
import { BucketKeys } from "./bucket-keys";
import { BucketSettings } from "./bucket-settings";
import { Objects, Versions } from "./objects";
import { PublicMark } from "./public-mark";

const VIEWS: [name: string, title: string][] = [["", "Objects"], ["versions", "Versions"], ["keys", "Keys"], ["settings", "Settings"]];

export function Bucket({ bucket, prefix, view, isAdmin }: { bucket: string; prefix: string; view: string; isAdmin: boolean }): JSX.Element {
  const parts = prefix.split("/").slice(0, -1);
  const link = (target: string, text: string): JSX.Element => <a href={path`#/s3/${bucket}/${target}/${view === "versions" ? view : ""}`}>{text}</a>;
  return (
    <>
      <div class="heading">
        <span class="crumbs">
          <a href="#/s3">Buckets</a> / {link("", bucket)}<PublicMark bucket={bucket} />
          {parts.map((part, index) => <> / {link(`${parts.slice(0, index + 1).join("/")}/`, part)}</>)}
        </span>
        <span class="switch">
          {VIEWS.map(([name, title]) => (
            <a key={name} href={path`#/s3/${bucket}/${prefix}/${name}`} aria-current={name === view ? "page" : undefined}>{title}</a>
          ))}
        </span>
      </div>
      {view === "settings" && <BucketSettings bucket={bucket} isAdmin={isAdmin} />}
      {view === "keys" && <BucketKeys bucket={bucket} prefix={prefix} />}
      {view === "versions" && <Versions bucket={bucket} prefix={prefix} />}
      {view === "" && <Objects bucket={bucket} prefix={prefix} />}
    </>
  );
}
