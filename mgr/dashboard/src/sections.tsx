// The tabs of the dashboard. The URL fragment names the section, so every page can be bookmarked.
import "./sections.css";
import type { ComponentChildren, FunctionComponent, JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { useQuery } from "./api";
import { type Change, Dialog, OpenChange } from "./change";
import { CurrentDeployment, type Deployment } from "./deployment";
import { Activity } from "./sections/activity";
import { Alerts } from "./sections/alerts";
import { Backups } from "./sections/backups";
import { Configuration } from "./sections/configuration";
import { FileSystems } from "./sections/file-systems";
import { Hardware } from "./sections/hardware";
import { Home } from "./sections/home";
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

/** The view of the section `cluster` is the caller's. */
type Section<Props> = [name: string, title: string, view?: FunctionComponent<Props>];
/** A tab opens its first section, and has a second row for the others. */
type Tab<Props> = [title: string, sections: [Section<Props>, ...Section<Props>[]]];

const HOME: Section<SectionProps> = ["overview", "Home", Home];

const tabsOf = ({ role }: Session): Tab<SectionProps>[] => [
  ["Home", [HOME]],
  // A read-only user cannot list keys, and a section without a title has no link.
  ["Buckets", [["s3", "Buckets", S3], ["keys", role === "admin" ? "Access keys" : "", Keys]]],
  ["Images", [["images", "Images", Images]]],
  ["Files", [["files", "Files", FileSystems]]],
  ["Backups", [["backups", "Backups", Backups], ["jobs", "All jobs", Jobs]]],
  ["Hardware", [["hardware", "Map", Hardware], ["hosts", "Hosts and disks", Hosts]]],
  ["Settings", [["users", "Users", Users], ["alerts", "Alerts", Alerts], ["configuration", "Configuration", Configuration]]],
  ["Advanced", [["cluster", "Daemons, PGs and CRUSH"], ["pools", "Pools", Pools], ["outlook", "Outlook", Outlook], ["activity", "Activity", Activity], ["log", "Log", Log]]],
];

const OWN_BUCKETS: Section<PageProps> = ["s3", "Buckets", S3];
const S3_TABS: Tab<PageProps>[] = [["Buckets", [OWN_BUCKETS]], ["Access keys", [["keys", "Access keys", Keys]]]];

const find = <Props,>(tabs: Tab<Props>[], wanted?: string): Section<Props> | undefined => tabs.flatMap(([, sections]) => sections).find(([name]) => name === wanted);

function fragment(): string[] {
  try {
    return window.location.hash.slice(2).split("/").map(decodeURIComponent);
  } catch {
    return [""];
  }
}

function Tabs<Props>({ tabs, current, session }: { tabs: Tab<Props>[]; current: string; session: Session }): JSX.Element {
  const open = tabs.find(([, sections]) => sections.some(([name]) => name === current));
  const siblings = open?.[1].filter(([, title]) => title) ?? [];
  const link = (name: string, title: string, isCurrent: boolean): JSX.Element => <a key={name} href={`#/${name}`} aria-current={isCurrent ? "page" : undefined}>{title}</a>;
  return (
    <div role="navigation">
      <div class="tabs">
        {tabs.map((tab) => link(tab[1][0][0], tab[0], tab === open))}
        <span class="stretch" />
        <span class="note" id="user">{session.user} · {session.role === "s3" ? "S3 user" : session.role}</span>
      </div>
      {siblings.length > 1 && <div class="subtabs">{siblings.map(([name, title]) => link(name, title, name === current))}</div>}
    </div>
  );
}

interface PagesProps {
  wanted?: string;
  page: PageProps;
}

function S3UserPages({ wanted, page }: PagesProps): JSX.Element {
  const [name, , View] = find(S3_TABS, wanted) ?? OWN_BUCKETS;
  return (
    <>
      <Tabs tabs={S3_TABS} current={name} session={page.session} />
      <div class="grid" data-section={name}>{View && <View {...page} />}</div>
    </>
  );
}

function ClusterPages({ wanted, page, snapshot, isStale, cluster }: PagesProps & { snapshot: Snapshot; isStale: boolean; cluster: ComponentChildren }): JSX.Element {
  const { data } = useQuery<Deployment>("/deployment", {}, 60_000);
  const tabs = tabsOf(page.session);
  const [name, , View] = find(tabs, wanted) ?? HOME;
  return (
    <CurrentDeployment.Provider value={data}>
      <Tabs tabs={tabs} current={name} session={page.session} />
      <div class="grid" data-section={name}>{View ? <View {...page} snapshot={snapshot} isStale={isStale} /> : cluster}</div>
    </CurrentDeployment.Provider>
  );
}

export function Sections({ session, snapshot, isStale, children }: { session: Session; snapshot: Snapshot | null; isStale: boolean; children: ComponentChildren }): JSX.Element {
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
  const page = { session, open: setChange, rest };
  const close = (): void => {
    setChange(undefined);
  };
  return (
    <OpenChange.Provider value={session.role === "read-only" ? undefined : setChange}>
      {snapshot ? <ClusterPages wanted={wanted} page={page} snapshot={snapshot} isStale={isStale} cluster={children} /> : <S3UserPages wanted={wanted} page={page} />}
      {change && <Dialog change={change} close={close} />}
    </OpenChange.Provider>
  );
}
