/**
 * The types, ranges and defaults of a job's parameters, as `/api/v1/capabilities` reports them.
 *
 * `table.json` is generated from the same source. It holds until the node has responded, and for
 * older nodes, which report none.
 */

import { signal } from "@preact/signals";
import type { Texts } from "../texts/en";
import type { Schemas, Takes } from "../wire";
import { MARGINS } from "./source-options";
import built from "./table.json";

export type Parameter = Schemas["JobParameter"];
export type BasicName = keyof typeof built.parameters;
export type OptionName = keyof typeof built.options;

export const BUILT_TABLE: Pick<Takes, "parameters" | "options"> = built;
export const table = signal(BUILT_TABLE);

/** Options whose fields depend on each other or on the cluster. The form has code for each. */
const SPECIAL: OptionName[] = [
  "sampler",
  "scheduler",
  "noise",
  "control",
  "control_preprocess",
  "canny_low",
  "canny_high",
  "upscale",
  "upscale_width",
  "upscale_height",
  "upscale_control",
  "denoise",
  "mask_mode",
  "mask_blur",
  "mask_area",
  "mask_padding",
  ...MARGINS,
];

export function parameter(name: BasicName | OptionName): Parameter {
  const { parameters, options } = table.value;
  return options[name] ?? parameters[name] ?? { ...built.parameters, ...built.options }[name];
}

/** Lists the options, in the order of the table. The form's masks are always white on black. */
export function optionNames(): OptionName[] {
  const names = Object.keys({ ...built.options, ...table.value.options }) as OptionName[];
  return names.filter((name) => name !== "mask_channel");
}

/**
 * Lists the options that need no code of their own, of the group that has `member`. A group's name
 * is only a heading, which the server may reword.
 */
export function plainOptions(member: OptionName): OptionName[] {
  const { group } = parameter(member);
  return optionNames().filter((name) => parameter(name).group === group && !SPECIAL.includes(name));
}

export function rangeOf(name: BasicName | OptionName): { least: number; most: number } {
  const { minimum = -Infinity, maximum = Infinity } = parameter(name);
  return { least: minimum, most: maximum };
}

export function defaultOf(name: BasicName | OptionName): string {
  return parameter(name).default ?? "";
}

/** Returns the text that has a field's name as its key, or else the name. */
export function labelOf(t: Texts, name: string): string {
  const text: unknown = Reflect.get(t, name);
  return typeof text === "string" ? text : name;
}

/** Returns the webui's name for the value of a choice, and any other value as it is. */
export function displayValue(name: OptionName, value: string): string {
  return parameter(name).choices?.find((choice) => choice.name === value)?.label ?? value;
}
