// The parts of the manager's snapshot (mgr/src/snapshot.rs) that the sections use.
import type { Change } from "./change";

export interface Osd {
  id: number;
  up: boolean;
  in: boolean;
  primary_affinity: number;
  class: string;
  total: number;
  used: number;
  pgs: number;
  slow_ops: number;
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
  applications: string[];
  objects: number;
  stored: number;
  used: number;
  available: number;
  available_raw: number;
}

export interface Check {
  code: string;
  severity: string;
  message: string;
  count: number;
  detail: string[];
  muted: boolean;
}

/** The optional parts are absent until a gateway has measured the bucket. */
export interface BucketUsage {
  objects: number;
  bytes: number;
  current_bytes?: number;
  noncurrent_bytes?: number;
  uploads?: number;
  upload_bytes?: number;
  idle_uploads?: number;
}

export interface Snapshot {
  health: { status: string | null; checks: Check[] };
  protection: { survives: string; goal_met: boolean } | null;
  flags: string[];
  monitors: { address: string }[];
  capacity: { total: number; used: number };
  tree: TreeRow[];
  pools: Pool[];
  buckets: (BucketUsage & { name: string })[] | null;
  /** The sums over all buckets, also those beyond `buckets`. */
  buckets_usage?: (BucketUsage & { unmeasured_buckets?: number }) | null;
  buckets_total: number | null;
  buckets_age_ms: number | null;
}

/** The reply of api/session for a signed-in user. */
export interface Session {
  user: string;
  role: "admin" | "read-only" | "s3";
  has_password: boolean;
}

export interface PageProps {
  session: Session;
  /** Opens the dialog of a change, whatever the user's role. */
  open: (change: Change) => void;
  /** The decoded segments of the URL fragment after the section's name. */
  rest: string[];
}

/** The pages of the cluster also get its snapshot, which S3 users do not have. */
export interface SectionProps extends PageProps {
  snapshot: Snapshot;
  isStale: boolean;
}
