import { readdirSync, readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { en } from "./en";
import { NODE } from "./peers-source";
import { zh } from "./zh";

/**
 * Without a Chinese word: the other language's name, signs, numbers, and words of the command line; what may be empty,
 * or stands for a word of the peer's.
 */
const NO_WORDS = [
  "languageSwitch", "none", "on", "off", "queueRoom", "line", "comma", "unit", "settingAbout", "saidByPeer",
  "refusal", "diagnostic", "untranslatedErrors", "failureText",
];

it("every Chinese text is Chinese", () => {
  // Some count with them, others read them.
  const given = ["1", "2", "3", "4"];
  for (const [key, text] of Object.entries(zh)) {
    if (NO_WORDS.includes(key)) continue;
    const said = typeof text === "function" ? String((text as (...all: unknown[]) => string)(...given)) : text;
    expect(said, key).toMatch(/\p{Script=Han}/u);
  }
});

it("settings are told of in Chinese, and one that is too new in the peer's words", () => {
  for (const key of ["jobs.attempts_max", "queue.weight.studio"]) expect(zh.settingAbout(key)).toMatch(/\p{Script=Han}/u);
  expect(zh.settingAbout("jobs.of_tomorrow")).toBeUndefined();
  expect([zh.unit("jobs"), zh.unit("MiB")]).toEqual(["个任务", "MiB"]);
});

it("every setting has a Chinese description", () => {
  const reference = readFileSync(`${NODE}/../docs/reference/configuration-reference.md`, "utf8");
  const keys = [...(reference.split("## Cluster settings")[1] ?? "").matchAll(/^\| `(.*?)`/gm)];
  expect(keys.length).toBeGreaterThan(40);
  expect(keys.map(([, key = ""]) => key).filter((key) => !zh.settingAbout(key))).toEqual([]);
});

it("a job is running, and an image is kept", () => {
  const files = readdirSync(import.meta.dirname, { recursive: true, encoding: "utf8" });
  for (const file of files.filter((name) => /(en|zh|codes\/\w+)\.ts$/.test(name))) {
    const code = readFileSync(`${import.meta.dirname}/${file}`, "utf8").replace(/^import .*/gm, "");
    const texts = code.match(/"[^"\n]*"(?!:)|`[^`]*`/g)?.join("\n").replace(/\w+\.\w[\w.]*/g, "");
    expect(texts, file).not.toMatch(/\b(leased|(un)?star(s|red|ring)?|archiv(ed|es|ing))\b|加星|星标|收藏|归档/i);
  }
});

it("both take the same parameters", () => {
  for (const key of Object.keys(en) as (keyof typeof en)[]) expect(typeof zh[key], key).toBe(typeof en[key]);
});

it("a webhook's error is put into words, and an unknown one keeps its code", () => {
  for (const texts of [en, zh]) {
    expect(texts.webhookError("http_503")).toContain("HTTP 503");
    expect(texts.webhookError("added_later")).toContain("added_later");
    for (const code of ["timeout", "unreachable", "tls", "not_allowed", "no_cluster_token"]) {
      expect(texts.webhookError(code)).not.toContain(code);
    }
  }
});
