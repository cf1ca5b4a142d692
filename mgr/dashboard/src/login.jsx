import { useState } from "preact/hooks";
import { login } from "./connection.js";
import { Squid } from "./parts.jsx";

export function Login({ session, done }) {
  const [refusal, setRefusal] = useState(session.refusal);
  const [busy, setBusy] = useState(false);
  async function submit(event) {
    event.preventDefault();
    const user = new FormData(event.target).get("user");
    const password = new FormData(event.target).get("password");
    setBusy(true);
    try {
      const sentence = await login(user, password);
      setRefusal(sentence);
      if (!sentence) await done();
    } catch {
      setRefusal("the manager is not responding");
    }
    setBusy(false);
  }
  return (
    <form class="login card" onSubmit={submit}>
      <h1><Squid /> ika</h1>
      <label for="name">User or S3 access key</label>
      <input id="name" name="user" autocomplete="username" placeholder="admin" />
      <label for="password">Password or secret key</label>
      <input id="password" name="password" type="password" autocomplete="current-password" required autofocus />
      <button type="submit" disabled={busy}>{busy ? "Signing in …" : "Sign in"}</button>
      {session.oidc && <a class="button" id="oidc" href="api/oidc/login">Sign in with your identity provider</a>}
      <p class="refusal" role="alert">{refusal}</p>
      <p class="hint">An operator sets passwords with <code>ika dashboard password</code>.</p>
    </form>
  );
}
