// Placement groups: a square each, in the colour of its state.
import { Card } from "./parts.jsx";
import { count } from "./format.js";
import { Table, countColumn } from "./table.tsx";

const WORST_FIRST = ["stuck", "unknown", "degraded", "busy", "clean"];

export function Groups({ snapshot }) {
  const states = [...snapshot.states].sort((one, other) => WORST_FIRST.indexOf(one.mood) - WORST_FIRST.indexOf(other.mood) || other.count - one.count);
  const sum = states.reduce((all, state) => all + state.count, 0);
  return (
    <Card id="groups" title="Placement groups" note={count(sum)}>
      <ul class="states">
        {states.map((state) => (
          <li key={state.name}><i class={`dot ${state.mood}`} /><b>{count(state.count)}</b> {state.name}</li>
        ))}
      </ul>
      {snapshot.grid === null
        ? <p class="hint">Too many PGs to show individually.</p>
        : snapshot.pools.map((pool, place) => (
            <div class="squares" key={pool.id}>
              <span title={pool.name}>{pool.name}</span>
              <div>
                {snapshot.grid[place]?.map((state, seed) => (
                  <i key={seed} class={snapshot.states[state].mood} title={`${pool.id}.${seed.toString(16)} ${snapshot.states[state].name}`} />
                ))}
              </div>
            </div>
          ))}
      {snapshot.unclean.length > 0 && (
        <details class="check">
          <summary>PGs that are not clean: {count(snapshot.unclean_count)}</summary>
          <Table rows={snapshot.unclean} columns={[
            ["PG", (row) => row.pg],
            ["State", (row) => row.state],
            ["Acting", (row) => row.acting.map((osd) => osd ?? "none").join(", ")],
            countColumn("Degraded", (row) => row.degraded),
            countColumn("Misplaced", (row) => row.misplaced),
          ]} />
        </details>
      )}
    </Card>
  );
}
