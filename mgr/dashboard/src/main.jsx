import "uplot/dist/uPlot.min.css";
import "./dashboard.css";
import { render } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { follow } from "./connection.js";
import { Login } from "./login.jsx";
import { Page } from "./page.jsx";

function App() {
  const [state, setState] = useState({ session: null, silentMs: null });
  const again = useRef(null);
  useEffect(() => {
    again.current = follow(setState);
  }, []);
  const { session, snapshot, silentMs, isUnavailable } = state;
  if (session?.state === "out") return <Login session={session} done={() => again.current()} />;
  if (session && (snapshot || session.role === "s3")) return <Page key={session.user} {...state} again={() => again.current()} />;
  const problem = isUnavailable ? "The cluster is not responding." : silentMs !== null && "The manager is not responding.";
  return <p class="waiting">{problem ? `${problem} Retrying …` : "Loading …"}</p>;
}

render(<App />, document.getElementById("page"));
