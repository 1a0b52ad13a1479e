import { join } from "node:path";
import { expect, it } from "vitest";
import { inChinese, sentences } from "./peers";
import { filesOf, GATEWAY, literals, NODE, source } from "./peers-source";

/** Literals that nobody reads. */
const NO_SENTENCES = ["examined.tmp", "CARGO_PKG_VERSION", "cuda"];

/** A function that stands in no other block. */
const bodyOf = (name: string, text: string): string => new RegExp(`fn ${name}\\(.*?^}`, "ms").exec(text)?.[0] ?? "";

/** The acts that a file notes in the event log. */
function acts(path: string): string[] {
  const text = source(path);
  const noted = [...text.matchAll(/(?:\bact =|\.recorded\(|\.act = Some\()\s*format!\(\s*"([^"]*)"/g)].map(([, act = ""]) => act);
  return [...noted, ...literals(bodyOf("act_of", text))];
}

it("what peers find, and what the event log tells, are the sentences that are known in Chinese", () => {
  const said = [
    ...literals(source(join(GATEWAY, "diagnostics.rs"))),
    ...literals(bodyOf("age", source(join(NODE, "ports/src/backups.rs")))),
    ...[...filesOf(GATEWAY), ...filesOf(join(NODE, "state/src/apply"))].flatMap(acts),
    ...acts(join(NODE, "peer/src/peer/succession.rs")),
  ];
  const hasWords = (text: string) => /\p{L}/u.test(text.replace(/\{[^}]*\}/g, ""));
  const expected = new Set(said.filter((text) => hasWords(text) && !NO_SENTENCES.includes(text)));
  const translated = sentences.map(([english]) => english).filter(hasWords);
  expect(translated.toSorted()).toEqual([...expected].toSorted());
});

it("each is Chinese, and has everything that the peer told", () => {
  for (const [english, chinese] of sentences) {
    const held = english.match(/\{[^}]*\}/g) ?? [];
    const places = [...chinese.matchAll(/\$(\d)/g)].map(([, place]) => Number(place));
    expect(places.toSorted(), english).toEqual(held.map((_, at) => at + 1));
    if (english !== "{}={value}") expect(chinese).toMatch(/\p{Script=Han}/u);
  }
});

it("sentences within sentences are said in Chinese too, and errors stay as they are", () => {
  const check = (english: string, chinese: string) => expect(inChinese(english)).toBe(chinese);
  check("follows 2, 0 entries to apply", "跟随节点 2，尚有 0 个日志条目待应用");
  check("1.5 ms there and back, clocks 1200 ms apart", "往返 1.5 毫秒，时钟相差 1200 毫秒");
  check("none yet in /b; then: no space, it says", "/b 中尚无备份；其后：no space, it says");
  check("the newest in /b was made 3 h ago; then: disk full", "/b 中最新的备份制作于 3 小时前；其后：disk full");
  check("1 of 3 unfit: a library is missing", "3 个中有 1 个无法使用：a library is missing");
  check("unfit: CUDA error", "无法使用：CUDA error");
  check(
    "toy@aa was loaded, but since then a changed, vae/b is missing, c was added and 2 more",
    "已加载 toy@aa，但此后 a 已改变，vae/b 已缺失，c 是新增的，另有 2 个",
  );
  check("http://peer-2:7861: transport error", "http://peer-2:7861: transport error");
});

it("acts are told with the words of whoever acted", () => {
  const check = (english: string, chinese: string) => expect(inChinese(english)).toBe(chinese);
  check("node 2: drain", "节点 2：排空");
  check(
    "node 2: resume, take away label disk, set label pool=model, set label rack=a 7",
    "节点 2：恢复，去掉标签 disk，设置标签 pool=model，设置标签 rack=a 7",
  );
  check("set queue.jobs_max=default, queue.paused=true", "设置 queue.jobs_max=默认，queue.paused=true");
  check("set queue.paused=true, queue.jobs_max=default", "设置 queue.paused=true，queue.jobs_max=默认");
  check("add node 4 at http://peer-4:7861", "添加节点 4，地址 http://peer-4:7861");
  check("an act of tomorrow", "an act of tomorrow");
});
