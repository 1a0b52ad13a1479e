/**
 * Reads and edits the `<lora:NAME:WEIGHT>` tags of a prompt. Pure.
 *
 * The prompt is the only place where the form keeps LoRAs, because images store them there too.
 */

import type { Texts } from "../texts/en";
import { rangeOf } from "./table";

export const LORAS_MAX = 4;

/** After an odd number of backslashes, a tag is escaped. */
export const TAG = / ?(?<=(?:^|[^\\])(?:\\\\)*)<lora:([^:>]*)(?::([^>]*))?>/g;

export interface LoraTag {
  name: string;
  /** As typed. */
  weight: string;
}

export function lorasOf(prompt: string): LoraTag[] {
  return [...prompt.matchAll(TAG)].map(([, name = "", weights = "1"]) => ({
    name: name.trim(),
    // Of several weights, the server uses the last.
    weight: weights.split(/[:=]/).at(-1)?.trim() ?? "",
  }));
}

export function addLora(prompt: string, name: string): string {
  return `${prompt} <lora:${name}:1>`;
}

/** Changes the weight of the tag with this index; null removes the tag. */
export function changeLora(prompt: string, index: number, weight: string | null): string {
  let seen = 0;
  return prompt.replace(TAG, (tag, name: string) => {
    if (seen++ !== index) return tag;
    return weight === null ? "" : `${tag.startsWith(" ") ? " " : ""}<lora:${name}:${weight}>`;
  });
}

/** Proposes a name for a file, without what a tag cannot contain. */
export function nameOfFile(file: string): string {
  return file.replace(/\.(safetensors|sft)$/i, "").replace(/[<>:\p{Cc}]/gu, "-");
}

/** Whether the prompt's text has a trigger word, and not only as a part of a longer word. */
export function hasWord(prompt: string, word: string): boolean {
  const parts = withoutLoras(prompt).split(escaped(word));
  const isBounded = (after: string, at: number) =>
    !/\w$/.test(parts[at] ?? "") && !/^\w/.test(after);
  return parts.slice(1).some(isBounded);
}

/** Appends a trigger word to the prompt's text, before the tags at its end. */
export function addWord(prompt: string, word: string): string {
  if (hasWord(prompt, word)) return prompt;
  let text = prompt.trimEnd();
  for (const tag of [...prompt.matchAll(TAG)].reverse()) {
    if (tag.index + tag[0].length === text.length) text = text.slice(0, tag.index).trimEnd();
  }
  const separator = text === "" ? "" : /[,.;:!?，。；]$/.test(text) ? " " : ", ";
  return text + separator + escaped(word) + prompt.slice(text.length);
}

/** Writes a text so that no part of it is prompt syntax. */
function escaped(text: string): string {
  return text.replace(/[\\()[\]<]|BREAK|Negative prompt:/g, "\\$&");
}

export function withoutLoras(prompt: string): string {
  return prompt.replace(TAG, "").trim();
}

/** Returns why the server would reject a prompt's tags. It ignores a tag of weight 0. */
export function loraFault(prompt: string, t: Texts): string | undefined {
  const tags = lorasOf(prompt);
  const { least, most } = rangeOf("lora_weight");
  const isValid = (weight: string) =>
    weight !== "" && Number(weight) >= least && Number(weight) <= most;
  const bad = tags.find(({ weight }) => !isValid(weight));
  if (bad) return t.faultNumber(t.loraWeight(bad.name), least, most);
  const used = tags.filter(({ weight }) => Number(weight) !== 0);
  return used.length > LORAS_MAX ? t.faultLoraCount(LORAS_MAX) : undefined;
}
