// Numbers, times and objects as text.

import { stringify } from "yaml";

export function bytes(count: number): string {
  const power = Math.min(4, Math.max(0, Math.floor(Math.log2(count) / 10)));
  const value = count / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 100 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** As in `orc stats`, one core is 100 %. */
export function cpu(cores: number): string {
  return `${(cores * 100).toFixed(cores < 0.1 ? 1 : 0)}%`;
}

export function age(time: number | string): string {
  return duration(Date.now() - new Date(time).getTime());
}

export function duration(milliseconds: number): string {
  const seconds = Math.max(0, milliseconds / 1000);
  if (seconds < 120) return `${Math.floor(seconds)}s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)}m`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3600)}h` : `${Math.floor(seconds / 86_400)}d`;
}

const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hour12: false });

export function clock(time: number | string): string {
  return CLOCK.format(new Date(time));
}

export function plural(count: number, noun: string): string {
  return `${count.toLocaleString()} ${noun}${count === 1 ? "" : "s"}`;
}

export function yaml(value: unknown): string {
  return stringify(value, { lineWidth: 0 });
}
