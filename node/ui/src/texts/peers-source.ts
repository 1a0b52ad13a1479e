/** The peers' source, for tests that hold the Chinese sentences to it. */

import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";

export const NODE = join(import.meta.dirname, "../../..");
export const GATEWAY = join(NODE, "api/src");
export const HTTP = join(NODE, "http/src");

/** Source without its tests and comments, and with each literal in one line. */
export function source(path: string): string {
  const [product = ""] = readFileSync(path, "utf8").split("#[cfg(test)]\nmod tests {");
  return product.replace(/^\s*\/\/.*$/gm, "").replace(/\\\n\s*/g, "");
}

export const literals = (text: string): string[] =>
  [...text.matchAll(/"((?:[^"\\]|\\.)*)"/g)].map(([, held = ""]) => held);

export const filesOf = (folder: string): string[] =>
  readdirSync(folder).filter((name) => name.endsWith(".rs") && !name.startsWith("test")).map((name) => join(folder, name));
