// The parts of the manager's snapshot (mgr/src/snapshot.rs) that the sections use.

export interface Osd {
  id: number;
  up: boolean;
  in: boolean;
  class: string;
  total: number;
  used: number;
  pgs: number;
}

export interface TreeRow {
  name: string;
  kind: string;
  depth: number;
  osd?: Osd;
}

export interface Pool {
  name: string;
  size: number;
  min_size: number;
  pg_num: number;
  rule: string;
  objects: number;
  stored: number;
  used: number;
  available: number;
  available_raw: number;
}

export interface Snapshot {
  flags: string[];
  capacity: { total: number; used: number };
  tree: TreeRow[];
  pools: Pool[];
}

export interface SectionProps {
  snapshot: Snapshot;
  /** The decoded segments of the URL fragment after the section's name. */
  rest: string[];
}
