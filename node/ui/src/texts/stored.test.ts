import { join } from "node:path";
import { expect, it } from "vitest";
import { filesOf, GATEWAY, literals, NODE, source } from "./peers-source";
import { actionInChinese, actions, failureInChinese, failures } from "./stored";

/** A function that stands in no other block. */
const bodyOf = (name: string, text: string): string =>
  new RegExp(`fn ${name}\\(.*?^}`, "ms").exec(text)?.[0] ?? "";

/** The acts that a file notes in the event log. */
function acts(path: string): string[] {
  const written = source(path);
  const prefix = /const ACT_PREFIX: &str = "([^"]*)"/.exec(written)?.[1] ?? "";
  const text = written.replaceAll("{ACT_PREFIX}", prefix);
  const noted = [
    ...text.matchAll(/(?:\bact =|\.recorded\(|\.act = Some\()\s*format!\(\s*"([^"]*)"/g),
  ].map(([, act = ""]) => act);
  // The registry's changes return their action, and a rollout's start has one of several verbs.
  const verbs = literals(/let verb =[^;]*;/.exec(text)?.[0] ?? "");
  const returned = [...text.matchAll(/Ok\((?:Some\(|\w+\.then\(\|\| )format!\(\s*"([^"]*)"/g)]
    .map(([, act = ""]) => act)
    .flatMap((act) =>
      act.includes("{verb}") ? verbs.map((verb) => act.replace("{verb}", verb)) : act,
    );
  // Every sentence in the state machine's `impl Regions` and `impl Auth` is an action.
  const rules = path.startsWith(GATEWAY) ? "" : text;
  const regions = literals(/^impl (?:Regions|Auth) \{.*?^}/ms.exec(rules)?.[0] ?? "");
  const sentences = regions.filter((literal) => literal.includes(" "));
  return [...noted, ...returned, ...sentences, ...literals(bodyOf("act_of", text))];
}

it("every action of the audit log has a template", () => {
  const stored = [
    ...[...filesOf(GATEWAY), ...filesOf(join(NODE, "state/src/apply"))].flatMap(acts),
    ...acts(join(NODE, "peer/src/peer/succession.rs")),
    ...acts(join(NODE, "peer/src/peer/votes.rs")),
  ];
  const hasWords = (text: string) => /\p{L}/u.test(text.replace(/\{[^}]*\}/g, ""));
  const translated = actions.map(([english]) => english).filter(hasWords);
  expect(translated.toSorted()).toEqual([...new Set(stored.filter(hasWords))].toSorted());
});

it("every template of a failure is in the server's source", () => {
  const all = [
    "state/src/apply.rs",
    "state/src/apply/rollout.rs",
    "state/src/cancel.rs",
    "cluster/src/leader/rollout.rs",
    "cluster/src/leader/deadlines.rs",
    "cluster/src/worker/attempt.rs",
    "cluster/src/worker/attempt/fetch.rs",
    "engine/src/port.rs",
    "engine/src/process/pipes.rs",
    "engine/src/model_files/loras.rs",
    "artifacts/src/lib.rs",
    "diffusion/src/run.rs",
  ]
    .map((name) => source(join(NODE, name)))
    .join("\n");
  for (const [english] of failures) {
    // The source appends this one to another sentence.
    const literal = `"${english.replace(/^\{what\};/, ";")}"`;
    expect(all.includes(literal), english).toBe(true);
  }
});

it("every template is Chinese and keeps all its values", () => {
  for (const [english, chinese] of [...actions, ...failures]) {
    const held = english.match(/\{[^}]*\}/g) ?? [];
    const places = [...chinese.matchAll(/\$(\d)/g)].map(([, place]) => Number(place));
    expect(places.toSorted(), english).toEqual(held.map((_, at) => at + 1));
    if (english !== "{}={value}") expect(chinese).toMatch(/\p{Script=Han}/u);
  }
});

it("acts are told with the words of whoever acted", () => {
  const check = (english: string, chinese: string) =>
    expect(actionInChinese(english)).toBe(chinese);
  check("node 2: drain", "节点 2：排空");
  check(
    "node 2: resume, take away label disk, set label pool=model, set label rack=a 7",
    "节点 2：恢复，去掉标签 disk，设置标签 pool=model，设置标签 rack=a 7",
  );
  check(
    "set queue.jobs_max=default, queue.paused=true",
    "设置 queue.jobs_max=默认，queue.paused=true",
  );
  check(
    "set queue.paused=true, queue.jobs_max=default",
    "设置 queue.paused=true，queue.jobs_max=默认",
  );
  check("add node 4 at http://peer-4:7861", "添加节点 4，地址 http://peer-4:7861");
  check("switch from region a to b (slow)", "从区域 a 切换到 b（接受请求太慢）");
  check("drill of region north: passed", "演练 区域 north：通过");
  check("set anonymous access to none", "把匿名访问权限设为 none");
  check("an act of tomorrow", "an act of tomorrow");
});

it("why an attempt failed is said in Chinese, and errors of the system stay as they are", () => {
  const check = (text: string, chinese: string) => expect(failureInChinese(text)).toBe(chinese);
  check("engine crashed: the engine was silent for 10s", "引擎崩溃：引擎 10s 没有响应");
  check(
    "engine crashed: the engine's process ended; its last words: none (signal: 9 (SIGKILL))",
    "引擎崩溃：引擎进程已退出；其最后输出：none (signal: 9 (SIGKILL))",
  );
  check("the attempt ran longer than max_runtime_s 60", "本次尝试超过了时限 60 秒");
  check("cannot fetch an input image: no node has the artifact ab", "输入图片：没有节点存有 ab");
  check("a picture to begin from: no peer has the artifact ab12", "输入图片：没有节点存有 ab12");
  check(
    "latents hold a value that is no finite number; check the weights, and never compute in F16",
    "latents含有非有限的数值；请检查权重，且不要用 F16 计算",
  );
  check("CUDA error: out of memory", "CUDA error: out of memory");
});
