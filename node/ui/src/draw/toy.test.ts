import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { en } from "../texts/en";
import { NODE } from "../texts/peers-source";
import { versionName } from "../viewer/parameter-rows";
import type { Takes } from "../wire";
import { hasUnknownSize, TOY_SIDE, TOY_WORDS, toyPrompt } from "./toy";

const vocabulary = JSON.parse(readFileSync(join(NODE, "diffusion/toy/vocabulary.json"), "utf8"));

it.each(["en", "zh"] as const)("the %s words and the example are the toy's", (language) => {
  for (const [kind, words] of Object.entries(TOY_WORDS[language])) {
    expect(words).toEqual(
      vocabulary[kind].map((it: Record<string, string[]>) => it[language]?.[0]),
    );
  }
  const slots = ["{icon}", "{colour}", "{place}"];
  const template = toyPrompt(language, () => slots.shift() ?? "");
  expect(JSON.stringify(vocabulary.templates)).toContain(`"${template}"`);
  expect(vocabulary.image).toEqual({ width: TOY_SIDE, height: TOY_SIDE });
});

it("a size is unknown if any pass has another one", () => {
  const [prompt, photo] = ["a cat", { width: 640, height: 480 }];
  expect(hasUnknownSize({ prompt }, null)).toBe(false);
  expect(hasUnknownSize({ prompt, width: 128, height: 128 }, photo)).toBe(false);
  expect(hasUnknownSize({ prompt }, photo)).toBe(true);
  expect(hasUnknownSize({ prompt, width: 128, height: 64 }, null)).toBe(true);
  expect(hasUnknownSize({ prompt, ...{ outpaint_left: 64 } }, null)).toBe(true);
  expect(hasUnknownSize({ prompt, upscale: 2 }, null)).toBe(true);
  expect(hasUnknownSize({ prompt, upscale_width: 256, upscale_height: 256 }, null)).toBe(true);
});

it("the label that the server knows as the toy's is shown as a toy", () => {
  const source = readFileSync(join(NODE, "prompt/src/label.rs"), "utf8");
  const toy = /const TOY: &str = "(.+)"/.exec(source)?.[1] ?? "";
  const takes = { version_names: {} } as Takes;

  expect(versionName(toy, takes, en)).toMatch(/^z-image-turbo@\w+ \[toy\]$/);
  expect(versionName("z-image-turbo@0123456789ab", takes, en)).toBe("z-image-turbo@01234567");
});
