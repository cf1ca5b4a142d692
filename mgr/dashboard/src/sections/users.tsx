// The signed-in account, the dashboard's users, and its identity provider.
import type { JSX } from "preact";
import { type Reply, path, post, remove, useQuery } from "../api";
import { Action, type Field, OpenChange } from "../change";
import { Card } from "../parts.jsx";
import type { PageProps } from "../snapshot";
import { Loaded, Table } from "../table";

interface User {
  name: string;
  role: string;
}

interface Provider {
  issuer: string;
  client_id: string;
  has_client_secret: boolean;
  redirect_uri: string | null;
  scopes: string;
  roles_claim: string;
  admin_values: string[];
  read_only_values: string[];
  ca_certificates: string | null;
}

const RIGHTS: Record<string, string> = {
  "read-only": "see the cluster, but not change it or read stored data",
  admin: "change the cluster, and read and write all S3 objects",
};

const PASSWORD: Field<"password" | "repeated">[] = [
  { name: "password", label: "New password", kind: "password", hint: "at least 8 characters", half: true },
  { name: "repeated", label: "Repeat the password", kind: "password", half: true },
];

function matching({ password, repeated }: Record<"password" | "repeated", string>, effect: string): string {
  if (password !== repeated) throw new Error("the two passwords differ");
  return effect;
}

function Accounts(): JSX.Element {
  const create = (
    <Action
      label="Create user"
      title="Create a dashboard user"
      fields={[{ name: "name", label: "Name", half: true }, { name: "role", label: "Role", choices: Object.keys(RIGHTS), half: true }, ...PASSWORD]}
      effect={(values) => matching(values, `User ${values.name} can ${RIGHTS[values.role] ?? ""}.`)}
      apply={({ name, role, password }) => post("/users", { name, role, password })}
    />
  );
  function changes({ name, role }: User): JSX.Element {
    const other = role === "admin" ? "read-only" : "admin";
    return (
      <span data-user={name}>
        <Action
          label={`Make ${other}`}
          title={`Change the role of ${name}`}
          effect={() => `User ${name} can ${RIGHTS[other] ?? ""}. This also applies to open sessions.`}
          apply={() => post(path`/users/${name}/role`, { role: other })}
        />
        <Action
          label="Set password"
          title={`Set the password of ${name}`}
          fields={PASSWORD}
          effect={(values) => matching(values, `All sessions of ${name} end.`)}
          apply={({ password }) => post(path`/users/${name}/password`, { password })}
        />
        <Action label="Remove" title={`Remove user ${name}`} danger effect={() => `All sessions of ${name} end.`} apply={() => remove(path`/users/${name}`)} />
      </span>
    );
  }
  return (
    <Card id="users" title="Dashboard users" note={create} wide>
      <Loaded query={useQuery<User[]>("/users")}>{(users) => (
        <Table rows={users} columns={[
          ["Name", (user) => user.name],
          ["Role", ({ role }) => <span class={`badge small ${role === "admin" ? "busy" : "unknown"}`}>{role}</span>],
          ["", changes, "number"],
        ]} />
      )}</Loaded>
    </Card>
  );
}

function IdentityProvider(): JSX.Element {
  const query = useQuery<Provider | null>("/oidc");
  const provider = query.data;
  const callback = new URL("api/oidc/callback", window.location.href).href;
  const ending = "Users who signed in through the provider must sign in again.";
  const note = provider !== undefined && (
    <>
      <Action
        label={provider ? "Edit" : "Set up"}
        title="OpenID Connect provider"
        fields={[
          { name: "issuer", label: "Issuer", value: provider?.issuer, hint: "https://id.example.com/realms/main" },
          { name: "client_id", label: "Client ID", value: provider?.client_id, half: true },
          { name: "client_secret", label: "Client secret", kind: "password", hint: provider?.has_client_secret ? "kept for the same client" : "none for a public client", optional: true, half: true },
          { name: "redirect_uri", label: "Redirect URI; register it at the provider", value: provider ? provider.redirect_uri ?? "" : callback, hint: "the active manager's address", optional: true },
          { name: "scopes", label: "Scopes", value: provider?.scopes, hint: "openid profile email", optional: true, half: true },
          { name: "roles_claim", label: "Claim with the groups", value: provider?.roles_claim, hint: "groups", optional: true, half: true },
          { name: "admin_values", label: "Groups of admins", value: provider?.admin_values.join(", "), hint: "separated by commas", optional: true, half: true },
          { name: "read_only_values", label: "Groups of read-only users", value: provider?.read_only_values.join(", "), hint: "separated by commas", optional: true, half: true },
          { name: "ca_certificates", label: "CA certificates in PEM", kind: "text", rows: 2, value: provider?.ca_certificates ?? "", hint: "the system's authorities", optional: true },
        ]}
        effect={({ issuer, admin_values: admins }) => `Members of these groups can sign in through ${issuer}. Admins: ${admins || "none"}.${provider ? ` ${ending}` : ""}`}
        apply={(values) => post("/oidc", values)}
      />
      {provider && <Action label="Remove" title="Remove the identity provider" danger effect={() => "Its users' sessions end, and only passwords and S3 keys sign in."} apply={() => remove("/oidc")} />}
    </>
  );
  return (
    <Card id="identity-provider" title="Single sign-on (OpenID Connect)" note={note} wide>
      <Loaded query={query}>{(settings) => (settings === null ? <p class="hint">No identity provider.</p> : (
        <dl class="facts">
          <dt>Issuer</dt><dd>{settings.issuer}</dd>
          <dt>Client</dt><dd>{settings.client_id} <em>{settings.has_client_secret ? "with a secret" : "public"}</em></dd>
          <dt>Redirect URI</dt><dd>{settings.redirect_uri ?? "the active manager's address"}</dd>
          <dt>Roles claim</dt><dd>{settings.roles_claim}</dd>
          <dt>Admins</dt><dd>{settings.admin_values.join(", ") || "none"}</dd>
          <dt>Read-only users</dt><dd>{settings.read_only_values.join(", ") || "none"}</dd>
        </dl>
      ))}</Loaded>
    </Card>
  );
}

export function Users({ session, open }: PageProps): JSX.Element {
  const changePassword = (values: Record<"current_password" | "password" | "repeated", string>): Promise<Reply> =>
    post("/account/password", { current_password: values.current_password, password: values.password });
  // Read-only users may make this one change.
  const note = session.has_password && (
    <OpenChange.Provider value={open}>
      <Action
        label="Change password"
        title="Change your password"
        fields={[{ name: "current_password", label: "Current password", kind: "password" }, ...PASSWORD]}
        effect={(values) => matching(values, "All your sessions end, including this one.")}
        apply={changePassword}
      />
    </OpenChange.Provider>
  );
  return (
    <>
      <Card id="account" title="Your account" note={note} wide>
        <p>You are signed in as <b>{session.user}</b>{session.has_password ? "" : " through the identity provider"}, and can {RIGHTS[session.role]}.</p>
      </Card>
      {session.role === "admin" && <><Accounts /><IdentityProvider /></>}
    </>
  );
}
