import { expect, it } from "vitest";
import { filesOf, GATEWAY, HTTP, NODE, source } from "./peers-source";
import { codes, errorInChinese, refusalInChinese, refusals } from "./refusals";

/** The peer's words follow what the code says: an unknown outcome names what to look for. */
const BY_CODE = ["{0}", "the outcome is unknown: {0}; try again with the same id"];
/** Of stable-diffusion-webui's dialect, in calls that the page does not make. */
const NO_CODES = ["NotImplementedError"];

const files = (...names: string[]) => names.map((name) => source(`${NODE}/${name}`)).join("\n");

/** What an enumeration of errors says. */
function errorsOf(name: string, file: string): string[] {
  const body = new RegExp(`pub enum ${name} \\{.*?^}`, "ms").exec(files(file))?.[0] ?? "";
  return [...body.matchAll(/#\[error\(\s*"([^"]*)"/g)].map(([, text = ""]) => text);
}

it("every refusal of the state, of the log, and of handing the lead over is known in Chinese", () => {
  const told = [
    errorsOf("Refusal", "state/src/reply.rs"),
    errorsOf("ProposeFailure", "cluster/src/proposer.rs"),
    errorsOf("TransferError", "raft/src/leader_transfer.rs"),
  ];
  for (const texts of told) expect(texts.length).toBeGreaterThan(4);
  const known = refusals.map(([english]) => english);
  expect(told.flat().filter((text) => !known.includes(text) && !BY_CODE.includes(text))).toEqual([]);
});

it("each stands in the source, is Chinese, and has everything that the peer told", () => {
  const all = [
    ...[GATEWAY, `${GATEWAY}/limits`, HTTP].flatMap(filesOf).map(source),
    files("state/src/reply.rs", "state/src/apply.rs", "cluster/src/proposer.rs", "raft/src/leader_transfer.rs"),
    files("cluster/src/leader/deadlines.rs", "cluster/src/worker/attempt.rs", "engine/src/port.rs"),
    files("engine/src/process/pipes.rs", "artifacts/src/lib.rs", "diffusion/src/run.rs",
      "engine/src/model_files/loras.rs"),
  ].join("\n");
  for (const [english, chinese] of refusals) {
    // What comes before is another sentence.
    const literal = `"${english.replace(/^\{what\};/, ";")}"`;
    expect(all.includes(literal), english).toBe(true);
    const held = english.match(/\{[^}]*\}/g) ?? [];
    const places = [...chinese.matchAll(/\$(\d)/g)].map(([, place]) => Number(place));
    expect(places.toSorted(), english).toEqual(held.map((_, at) => at + 1));
    expect(chinese).toMatch(/\p{Script=Han}/u);
  }
});

it("the codes are those that peers answer with", () => {
  const answers = filesOf(HTTP).map(source).join("\n");
  const given = [...answers.matchAll(/(?:StatusCode::[A-Z_]+|::new\(status),\s*"(\w+)"/g)].map(([, code = ""]) => code);
  const expected = new Set(given.filter((code) => !NO_CODES.includes(code)));
  expect(Object.keys(codes).toSorted()).toEqual([...expected].toSorted());
});

it("a refusal is said whole where it is known, else by its kind with the peer's words", () => {
  const check = (code: string, text: string, chinese: string) => expect(refusalInChinese(code, text)).toBe(chinese);
  check("full", "the queue is full: its bound is 7000; try again later", "队列已满，上限为 7000；请稍后重试");
  check(
    "failed_precondition",
    "guidance, or a picture to begin from, needs a cluster of feature level 4, this one has 3; it rises by itself once " +
      "every member runs a version that knows it",
    "引导或起点图片需要集群达到功能级别 4，目前是 3；每个成员都运行新版本后会自动提高",
  );
  check("invalid_argument", "steps 60: expected 1 to 50", "请求有误（steps 60: expected 1 to 50）");
  check("of_tomorrow", "the moon is full", "the moon is full");
  check("", "HTTP 500", "HTTP 500");
});

it("why an attempt failed is said in Chinese, and errors of the system stay as they are", () => {
  const check = (text: string, chinese: string) => expect(errorInChinese(text)).toBe(chinese);
  check("engine crashed: the engine was silent for 10s", "引擎崩溃：引擎 10s 没有响应");
  check(
    "engine crashed: the engine's process ended; its last words: none (signal: 9 (SIGKILL))",
    "引擎崩溃：引擎进程已退出；其最后输出：none (signal: 9 (SIGKILL))",
  );
  check("the attempt ran longer than max_runtime_s 60", "本次尝试超过了时限 60 秒");
  check("a picture to begin from: no peer has the artifact ab12", "起点图片：没有节点存有 ab12");
  check("latents hold a value that is no finite number; check the weights, and never compute in F16",
    "latents含有非有限的数值；请检查权重，且不要用 F16 计算");
  check("CUDA error: out of memory", "CUDA error: out of memory");
});
