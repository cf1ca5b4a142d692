// The configuration database.
import type { JSX } from "preact";
import { get, path, post, remove, useQuery } from "../api";
import { Action } from "../change";
import { Card } from "../parts.jsx";
import { Loaded, Table } from "../table";

interface Setting {
  section: string;
  mask: string;
  name: string;
  value: string;
}

interface Help {
  desc: string;
  accepts: string;
  default: string;
  can_update_at_runtime: boolean;
}

const who = ({ section, mask }: Setting): string => (mask ? `${section}/${mask}` : section);

async function describe(name: string, change: (help: Help) => string): Promise<string> {
  const help = await get<Help>(path`/options/${name}`);
  const when = help.can_update_at_runtime ? "at once" : "when the daemons restart";
  return `${help.desc}.\n${change(help)} This takes effect ${when}.`;
}

export function Configuration(): JSX.Element {
  const query = useQuery<Setting[]>("/config");
  const options = useQuery<string[]>("/options", {}, 600_000).data;
  const current = (target: string, name: string): string | undefined =>
    query.data?.find((setting) => who(setting) === target && setting.name === name)?.value;
  const set = options && (
    <Action
      label="Set option"
      title="Set an option"
      fields={[
        { name: "name", label: "Option", choices: options },
        { name: "who", label: "For", value: "global", hint: "global, osd, osd.3 or osd/class:ssd" },
        { name: "value", label: "Value" },
      ]}
      effect={({ who: target, name, value }) =>
        describe(name, (help) => `For ${target}: ${current(target, name) ?? `unset (default ${help.default})`} → ${value}. It accepts ${help.accepts}.`)}
      apply={(values) => post("/config", values)}
    />
  );
  return (
    <Card id="configuration" title="Configuration" note={set} wide>
      <Loaded query={query}>{(settings) => (
        <Table rows={settings} empty="Every option has its default." columns={[
          ["For", who],
          ["Option", (setting) => setting.name],
          ["Value", (setting) => setting.value, "text"],
          ["", (setting) => (
            <Action
              label="Reset"
              title={`Reset ${setting.name} for ${who(setting)}`}
              effect={() => describe(setting.name, (help) => `The value ${setting.value} is removed. The default is ${help.default}.`)}
              apply={() => remove("/config", { who: who(setting), name: setting.name })}
            />
          ), "number"],
        ]} />
      )}</Loaded>
    </Card>
  );
}
