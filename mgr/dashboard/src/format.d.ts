export function bytes(value: number): string;
export function bytesRate(value: number): string;
export function count(value: number): string;
export function plural(value: number, noun: string): string;
export function percent(part: number, whole: number): string;
export function age(milliseconds: number): string;
export function whole(value: number): string;
export function bytesParts(value: number): [number: string, unit: string];
