/** The peers' source, for tests that hold the Chinese sentences to it. */

import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";

export const NODE = join(import.meta.dirname, "../../..");
export const GATEWAY = join(NODE, "api/src");
export const HEALTH = join(NODE, "health/src");

/** Source without its tests and comments, and with each literal in one line. */
export function source(path: string): string {
  const [product = ""] = readFileSync(path, "utf8").split("#[cfg(test)]\nmod tests {");
  return product.replace(/^\s*\/\/.*$/gm, "").replace(/\\\n\s*/g, "");
}

export const literals = (text: string): string[] =>
  [...text.matchAll(/"((?:[^"\\]|\\.)*)"/g)].map(([, held = ""]) => held);

/** Lists the Rust files in a folder and its subfolders, without tests. */
export const filesOf = (folder: string): string[] =>
  readdirSync(folder, { withFileTypes: true })
    .filter(({ name }) => !name.startsWith("test") && !name.endsWith("_tests.rs"))
    .flatMap((entry) => {
      const path = join(folder, entry.name);
      if (entry.isDirectory()) return filesOf(path);
      return entry.name.endsWith(".rs") ? [path] : [];
    });

/** Lists the source files of every `node/http*` crate. */
export const httpFiles = (): string[] =>
  readdirSync(NODE, { withFileTypes: true })
    .filter((entry) => entry.isDirectory() && entry.name.startsWith("http"))
    .flatMap(({ name }) => filesOf(join(NODE, name)));
