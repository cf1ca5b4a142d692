// The destinations of alerts and pings.
import type { JSX } from "preact";
import { path, post, remove, useQuery } from "../api";
import { Action, type Field } from "../change";
import { Card } from "../parts.jsx";
import { Loaded, Table } from "../table";

interface Destination {
  name: string;
  kind: string | null;
  server: string;
  to: string[];
  state: string;
  error: string | null;
}

const NAME: Field<string> = { name: "name", label: "Name" };
const AUTHORITIES: Field<string> = { name: "authorities", label: "Own certificate authorities (PEM)", kind: "text", rows: 2, optional: true };
const TOLD = "It is told when a health check appears, worsens and clears.";

function Add(): JSX.Element {
  return (
    <>
      <Action label="Add webhook" title="Add a webhook" effect={() => TOLD} apply={(values) => post("/alerts", values)} fields={[
        NAME,
        { name: "kind", label: "Format", choices: ["ntfy", "slack", "webhook"] },
        { name: "url_secret", label: "URL", hint: "https://ntfy.sh/TOPIC" },
        { name: "password", label: "Bearer token", kind: "password", optional: true },
        AUTHORITIES,
      ]} />
      <Action label="Add mail" title="Add a mail destination" effect={() => TOLD} apply={(values) => post("/alerts", { ...values, kind: "mail" })} fields={[
        NAME,
        { name: "url_secret", label: "Server", hint: "smtp://HOST:587 or smtps://HOST:465" },
        { name: "to", label: "Recipients", hint: "ada@example.com, bob@example.com" },
        { name: "from", label: "Sender", hint: "The first recipient", optional: true },
        { name: "user", label: "User", optional: true },
        { name: "password", label: "Password", kind: "password", optional: true },
        AUTHORITIES,
      ]} />
      <Action label="Add ping" title="Add a ping" apply={(values) => post("/alerts", { ...values, kind: "ping" })}
        effect={() => "The URL is requested at this interval. Let the outside monitor warn you when the requests stop."}
        fields={[NAME, { name: "url_secret", label: "URL" }, { name: "every", label: "Interval", value: "1m" }]} />
    </>
  );
}

function Changes({ name }: { name: string }): JSX.Element {
  return (
    <>
      <Action label="Test" title={`Test: ${name}`} effect={() => "The active manager sends a test."} apply={() => post(path`/alerts/${name}/test`)} />
      <Action label="Remove" title={`Remove: ${name}`} danger effect={() => "It receives nothing more."} apply={() => remove(path`/alerts/${name}`)} />
    </>
  );
}

export function Alerts(): JSX.Element {
  return (
    <Card id="alerts" title="Alerts" wide note={<Add />}>
      <Loaded query={useQuery<Destination[]>("/alerts", {}, 5000)}>{(destinations) => (
        <Table rows={destinations} empty="No destinations, so ika tells no one about a failure." columns={[
          ["Name", (row) => row.name],
          ["Kind", (row) => row.kind ?? "–"],
          ["Server", (row) => row.server],
          ["Recipients", (row) => row.to.join(", ") || "–"],
          ["State", (row) => (row.error ? <strong>{row.state}: {row.error}</strong> : row.state), "text"],
          ["", (row) => <Changes name={row.name} />, "number"],
        ]} />
      )}</Loaded>
    </Card>
  );
}
