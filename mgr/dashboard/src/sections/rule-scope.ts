// The objects that a lifecycle or replication rule selects.
import { bytes } from "../format.js";

interface Filter {
  Prefix?: string;
  Tag?: { Key: string; Value: string }[];
  ObjectSizeGreaterThan?: string;
  ObjectSizeLessThan?: string;
  And?: Filter;
}

export interface Filtered {
  Prefix?: string;
  /** An empty element is an empty text. */
  Filter?: Filter | "";
}

export function scope({ Prefix: legacy, Filter: outer }: Filtered): string {
  const filter = outer ? outer.And ?? outer : { Prefix: legacy };
  const conditions = [
    filter.Prefix && `prefix ${filter.Prefix}`,
    ...(filter.Tag ?? []).map((tag) => `tag ${tag.Key}=${tag.Value}`),
    filter.ObjectSizeGreaterThan && `larger than ${bytes(Number(filter.ObjectSizeGreaterThan))}`,
    filter.ObjectSizeLessThan && `smaller than ${bytes(Number(filter.ObjectSizeLessThan))}`,
  ];
  return conditions.filter(Boolean).join(", ") || "all objects";
}
