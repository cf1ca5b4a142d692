// The tabs of the dashboard. The URL fragment names the section, so every page can be bookmarked.
import "./sections.css";
import type { ComponentChildren, FunctionComponent, JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type Change, Dialog, OpenChange } from "./change";
import { Activity } from "./sections/activity";
import { Configuration } from "./sections/configuration";
import { FileSystems } from "./sections/file-systems";
import { Hosts } from "./sections/hosts";
import { Images } from "./sections/images";
import { Jobs } from "./sections/jobs";
import { Keys } from "./sections/keys";
import { Log } from "./sections/log";
import { Outlook } from "./sections/outlook";
import { Pools } from "./sections/pools";
import { S3 } from "./sections/s3";
import { Users } from "./sections/users";
import type { PageProps, SectionProps, Session, Snapshot } from "./snapshot";

/** A section without a title has no tab. */
type Section<Props> = [name: string, title: string, view?: FunctionComponent<Props>];

const SECTIONS: Section<SectionProps>[] = [
  ["", "Overview"],
  ["outlook", "Outlook", Outlook],
  ["activity", "Activity", Activity],
  ["hosts", "Hosts", Hosts],
  ["pools", "Pools", Pools],
  ["images", "Images", Images],
  ["files", "File systems", FileSystems],
  ["s3", "S3", S3],
  ["jobs", "Jobs", Jobs],
  ["log", "Log", Log],
  ["configuration", "Configuration", Configuration],
  ["users", "Users", Users],
  ["keys", "", Keys],
];

const S3_SECTIONS: Section<PageProps>[] = [["s3", "Buckets", S3], ["keys", "Access keys", Keys]];

function fragment(): string[] {
  try {
    return window.location.hash.slice(2).split("/").map(decodeURIComponent);
  } catch {
    return [""];
  }
}

export function Sections({ session, snapshot, children }: { session: Session; snapshot: Snapshot | null; children: ComponentChildren }): JSX.Element {
  const [[wanted, ...rest], setFragment] = useState(fragment);
  const [change, setChange] = useState<Change>();
  useEffect(() => {
    const follow = (): void => {
      setFragment(fragment());
    };
    window.addEventListener("hashchange", follow);
    return () => {
      window.removeEventListener("hashchange", follow);
    };
  }, []);
  const choose = <Props,>(sections: Section<Props>[]): Section<Props> | undefined => sections.find(([other]) => other === wanted) ?? sections[0];
  const [tabs, props] = [snapshot ? SECTIONS : S3_SECTIONS, { session, open: setChange, rest }];
  const [[name, , View] = [], [s3Name, , S3View] = []] = [choose(SECTIONS), choose(S3_SECTIONS)];
  const current = snapshot ? name : s3Name;
  const view = snapshot ? View && <View {...props} snapshot={snapshot} /> : S3View && <S3View {...props} />;
  const close = (): void => {
    setChange(undefined);
  };
  return (
    <OpenChange.Provider value={session.role === "read-only" ? undefined : setChange}>
      <div class="tabs" role="navigation">
        {tabs.map(([other, title]) => title && <a key={other} href={`#/${other}`} aria-current={other === current ? "page" : undefined}>{title}</a>)}
        <span class="stretch" />
        <span class="note" id="user">{session.user} · {session.role === "s3" ? "S3 user" : session.role}</span>
      </div>
      {view ? <div class="grid" data-section={current}>{view}</div> : children}
      {change && <Dialog change={change} close={close} />}
    </OpenChange.Provider>
  );
}
