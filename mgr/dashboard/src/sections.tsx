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
import { Log } from "./sections/log";
import { Outlook } from "./sections/outlook";
import { Pools } from "./sections/pools";
import { S3 } from "./sections/s3";
import type { SectionProps, Snapshot } from "./snapshot";

const SECTIONS: [name: string, title: string, view?: FunctionComponent<SectionProps>][] = [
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
];

interface Session {
  user?: string;
  role?: string;
}

function fragment(): string[] {
  try {
    return window.location.hash.slice(2).split("/").map(decodeURIComponent);
  } catch {
    return [""];
  }
}

export function Sections({ snapshot, children }: { snapshot: Snapshot; children: ComponentChildren }): JSX.Element {
  const [[name, ...rest], setFragment] = useState(fragment);
  const [session, setSession] = useState<Session>({});
  const [change, setChange] = useState<Change>();
  useEffect(() => {
    const follow = (): void => {
      setFragment(fragment());
    };
    window.addEventListener("hashchange", follow);
    void fetch("api/session").then(async (response) => {
      setSession((await response.json()) as Session);
    });
    return () => {
      window.removeEventListener("hashchange", follow);
    };
  }, []);
  const View = SECTIONS.find(([other]) => other === name)?.[2];
  const close = (): void => {
    setChange(undefined);
  };
  return (
    <OpenChange.Provider value={session.role === "admin" ? setChange : undefined}>
      <div class="tabs" role="navigation">
        {SECTIONS.map(([other, title]) => <a key={other} href={`#/${other}`} aria-current={other === name ? "page" : undefined}>{title}</a>)}
        <span class="stretch" />
        {session.user && <span class="note" id="user">{session.user} · {session.role}</span>}
      </div>
      {View ? <div class="grid" data-section={name}><View snapshot={snapshot} rest={rest} /></div> : children}
      {change && <Dialog change={change} close={close} />}
    </OpenChange.Provider>
  );
}
