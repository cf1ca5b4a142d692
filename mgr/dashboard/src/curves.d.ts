import type { JSX } from "preact";

export function Curves<Point extends { at_ms: number }>(props: {
  label: string;
  history: Point[];
  series: { label: string; field: keyof Point; colour: string }[];
  format: (value: number) => string;
  binary?: boolean;
}): JSX.Element;
