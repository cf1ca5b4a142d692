// The tabs of the dashboard. The URL fragment names the section, so every page can be bookmarked.
import "./sections.css";
import type { ComponentChildren, FunctionComponent, JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { useQuery } from "./api";
import { type Change, Dialog, OpenChange } from "./change";
import { CurrentDeployment, type Deployment } from "./deployment";
import { Activity } from "./sections/activity";
import { Alerts } from "./sections/alerts";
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
  ["overview", "Overview"],
  ["outlook", "Outlook", Outlook],
  ["activity", "Activity", Activity],
  ["hosts", "Hosts", Hosts],
  ["pools", "Pools", Pools],
  ["images", "Images", Images],
  ["files", "File systems", FileSystems],
  ["s3", "S3", S3],
  ["jobs", "Jobs", Jobs],
  ["alerts", "Alerts", Alerts],
  ["log", "Log", Log],
  ["configuration", "Configuration", Configuration],
  ["users", "Users", Users],
  ["keys", "", Keys],
];

const S3_SECTIONS: Section<PageProps>[] = [["s3", "Buckets", S3], ["keys", "Access keys", Keys]];

/** A server begins with its buckets. The pages of services that it does not run have no tab, but their URLs work. */
function serverSections({ has_s3: hasS3, has_images: hasImages, has_file_systems: hasFileSystems }: Deployment, session: Session): Section<SectionProps>[] {
  const first: Section<SectionProps>[] = hasS3 ? [["s3", "Buckets", S3], ["keys", session.role === "admin" ? "Access keys" : "", Keys]] : [];
  const runs: Record<string, boolean> = { s3: hasS3, images: hasImages, files: hasFileSystems };
  const others = SECTIONS.filter(([name]) => first.every(([other]) => other !== name));
  return [...first, ...others.map(([name, title, view]): Section<SectionProps> => [name, runs[name] === false ? "" : title, view])];
}

function fragment(): string[] {
  try {
    return window.location.hash.slice(2).split("/").map(decodeURIComponent);
  } catch {
    return [""];
  }
}

function Tabs<Props>({ sections, current, session }: { sections: Section<Props>[]; current?: string; session: Session }): JSX.Element {
  return (
    <div class="tabs" role="navigation">
      {sections.map(([name, title]) => title && <a key={name} href={`#/${name}`} aria-current={name === current ? "page" : undefined}>{title}</a>)}
      <span class="stretch" />
      <span class="note" id="user">{session.user} · {session.role === "s3" ? "S3 user" : session.role}</span>
    </div>
  );
}

interface PagesProps {
  wanted?: string;
  page: PageProps;
}

function S3UserPages({ wanted, page }: PagesProps): JSX.Element {
  const [name, , View] = S3_SECTIONS.find(([other]) => other === wanted) ?? S3_SECTIONS[0] ?? [];
  return (
    <>
      <Tabs sections={S3_SECTIONS} current={name} session={page.session} />
      <div class="grid" data-section={name}>{View && <View {...page} />}</div>
    </>
  );
}

function ClusterPages({ wanted, page, snapshot, isStale, overview }: PagesProps & { snapshot: Snapshot; isStale: boolean; overview: ComponentChildren }): JSX.Element {
  const { data, error } = useQuery<Deployment>("/deployment", {}, 60_000);
  // Without the monitors, the overview shows the cause.
  const isKnown = data !== undefined || error !== undefined || isStale;
  const sections = data?.is_server ? serverSections(data, page.session) : SECTIONS;
  const [name, , View] = sections.find(([other]) => other === wanted) ?? (isKnown ? sections[0] : undefined) ?? [];
  return (
    <>
      <Tabs sections={isKnown ? sections : []} current={name} session={page.session} />
      {View && <div class="grid" data-section={name}><View {...page} snapshot={snapshot} /></div>}
      {name === "overview" && <CurrentDeployment.Provider value={data}>{overview}</CurrentDeployment.Provider>}
      {name === undefined && <p class="waiting">Loading …</p>}
    </>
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
      {snapshot ? <ClusterPages wanted={wanted} page={page} snapshot={snapshot} isStale={isStale} overview={children} /> : <S3UserPages wanted={wanted} page={page} />}
      {change && <Dialog change={change} close={close} />}
    </OpenChange.Provider>
  );
}
