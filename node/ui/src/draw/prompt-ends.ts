/**
 * Keeps the white space at the ends of an imported or reused prompt, which changes the image. Pure.
 *
 * In the prompt syntax that takes a group, as in `(a cat :1.0)`. The form shows the text without it,
 * and sends the group until the text is edited.
 */

import { TAG } from "./loras";

const GROUP = /^\(((?:\\.|[^()\\])*):1\.0\)$/s;

/** Trims as the server does. `trim` would also remove a byte order mark, which the model reads. */
function trimmed(text: string): string {
  return text.replace(/^\p{White_Space}+|\p{White_Space}+$/gu, "");
}

/** Returns the text that the form shows. */
export function shown(prompt: string): string {
  return GROUP.exec(prompt)?.[1] ?? prompt;
}

/** Returns the prompt as a group, if it has white space to keep. */
export function exactOf(prompt: string): string | undefined {
  if (GROUP.test(prompt)) return prompt;
  if (trimmed(prompt) === prompt) return undefined;
  return `(${prompt.replace(/[\\()[\]<]|BREAK|Negative prompt:/g, "\\$&")}:1.0)`;
}

/** Returns what is sent for a field. Changing its LoRAs is not an edit. */
export function sent(typed: string, exact = ""): string {
  const unescaped = (text: string) => text.replaceAll("\\", "");
  const isUnedited = exact !== "" && unescaped(typed.replace(TAG, "")) === unescaped(shown(exact));
  return isUnedited ? exact + (typed.match(TAG) ?? []).join("") : trimmed(typed);
}
