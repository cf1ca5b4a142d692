import type { ComponentChildren, JSX } from "preact";

export function Card(props: {
  id: string;
  title: string;
  note?: ComponentChildren;
  wide?: boolean;
  children: ComponentChildren;
}): JSX.Element;
export function Meter(props: { part: number; whole: number; label: string }): JSX.Element;
