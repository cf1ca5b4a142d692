// Tables: the CRUSH hierarchy with its OSDs, and pools.
import { Card, Meter } from "./parts.jsx";
import { bytes, bytesRate, count, percent, plural } from "./format.js";
import { Table, bytesColumn, countColumn } from "./table.tsx";

export function Tree({ rows }) {
  return (
    <Card id="tree" title="CRUSH tree">
      <div class="scroll">
        <table>
          <thead>
            <tr><th>Name</th><th>State</th><th class="fill">Usage</th><th class="number">Size</th><th class="number">PGs</th><th class="number">Commit latency</th></tr>
          </thead>
          <tbody>
            {rows.map((row, place) => (row.osd ? <Osd key={place} row={row} /> : (
              <tr key={place} class="bucket">
                <td colspan="6"><span style={{ paddingLeft: `${row.depth * 1.1}rem` }}>{row.name} <em>{row.kind}</em></span></td>
              </tr>
            )))}
          </tbody>
        </table>
      </div>
    </Card>
  );
}

function Osd({ row }) {
  const { osd } = row;
  const mood = osd.up ? (osd.in ? "clean" : "busy") : "stuck";
  return (
    <tr data-osd={osd.id} data-up={String(osd.up)}>
      <td><span style={{ paddingLeft: `${row.depth * 1.1}rem` }}>{row.name} {osd.class && <em>{osd.class}</em>}</span></td>
      <td><span class={`badge small ${mood}`}>{osd.up ? "up" : "down"}{osd.in ? "" : ", out"}</span>{osd.slow_ops > 0 && <span class="badge small degraded">{osd.slow_ops} slow</span>}{osd.primary_affinity === 0 && <span class="badge small degraded">primary affinity 0</span>}</td>
      <td class="fill"><Meter part={osd.used} whole={osd.total} label={percent(osd.used, osd.total)} /> {percent(osd.used, osd.total)}</td>
      <td class="number">{bytes(osd.total)}</td>
      <td class="number">{count(osd.pgs)}</td>
      <td class="number">{osd.up ? `${(osd.commit_us / 1000).toFixed(1)} ms` : "–"}</td>
    </tr>
  );
}

export function Pools({ rows }) {
  const room = (pool) => pool.used + pool.available_raw;
  const operations = (pool) => pool.rates.write_ops + pool.rates.read_ops;
  return (
    <Card id="pools" title="Pools" note={count(rows.length)} wide>
      <Table rows={rows} columns={[
        ["Name", (pool) => <><i class={`dot ${pool.unclean > 0 ? "degraded" : "clean"}`} title={pool.unclean > 0 ? `${pool.unclean} PGs are not clean` : "all PGs are clean"} />{pool.name}</>],
        ["Redundancy", (pool) => <span title={`${bytes(pool.used)} raw`}>{pool.erasure ? `EC ${pool.erasure}` : plural(pool.size, "replica")} <em>min {pool.min_size}</em></span>],
        countColumn("PGs", (pool) => pool.pg_num),
        countColumn("Pool objects", (pool) => pool.objects),
        bytesColumn("Stored", (pool) => pool.stored),
        ["Used", (pool) => <><Meter part={pool.used} whole={room(pool)} label={percent(pool.used, room(pool))} /> {percent(pool.used, room(pool))}</>, "fill", (pool) => pool.used / room(pool) || 0],
        ["Write", (pool) => bytesRate(pool.rates.write_bytes), "number", (pool) => pool.rates.write_bytes],
        ["Read", (pool) => bytesRate(pool.rates.read_bytes), "number", (pool) => pool.rates.read_bytes],
        ["Ops", (pool) => `${count(operations(pool))}/s`, "number", operations],
      ]} />
    </Card>
  );
}
