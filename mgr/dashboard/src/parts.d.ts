import type { ComponentChildren, JSX } from "preact";

export function Card(props: {
  id: string;
  title: string;
  note?: ComponentChildren;
  wide?: boolean;
  children: ComponentChildren;
}): JSX.Element;
export function Meter(props: { part: number; whole: number; label: string }): JSX.Element;
export function Figure(props: { label: string; parts: [number: string, unit?: string]; id?: string }): JSX.Element;
