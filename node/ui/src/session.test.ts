import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { apiKey, caller, keyRejected, may, type Permission } from "./access";
import { getCluster, getPicture } from "./api";
import { KeyedEvents } from "./keyed-events";
import { needsKey } from "./parts/image-url";
import { signIn, signOut, startSession } from "./session";

const storage = new Map<string, string>();
const local = new Map<string, string>();
const storedKeys = () =>
  [...storage.values(), ...local.values()].filter((value) => value.startsWith("atk_"));
const reload = vi.fn();

function responds(status: number, body: BodyInit) {
  const fetch = vi.fn(
    async (_url: string, _options: RequestInit) => new Response(body, { status }),
  );
  vi.stubGlobal("fetch", fetch);
  return fetch;
}

beforeEach(() => {
  const fake = (storage: Map<string, string>) => ({
    getItem: (name: string) => storage.get(name) ?? null,
    setItem: (name: string, value: string) => storage.set(name, value),
    removeItem: (name: string) => storage.delete(name),
  });
  vi.stubGlobal("sessionStorage", fake(storage));
  vi.stubGlobal("localStorage", fake(local));
  vi.stubGlobal("addEventListener", vi.fn());
  vi.stubGlobal(
    "BroadcastChannel",
    class {
      postMessage = vi.fn();
    },
  );
  vi.stubGlobal("location", { reload });
  apiKey.value = "";
  caller.value = null;
  storage.clear();
  local.clear();
  reload.mockClear();
});
afterEach(() => vi.unstubAllGlobals());

it("only a key that the node accepts is kept, until sign-out", async () => {
  caller.value = { role: "generate", anonymous: "generate" };
  responds(401, "{}");
  expect([await signIn("none"), await signIn("atk_1_2"), storage.size, may("generate")]).toEqual([
    false,
    false,
    0,
    true,
  ]);
  responds(200, '{"role":"view"}');
  expect([await signIn(" atk_1_2\n"), ...storedKeys()]).toEqual([true, "atk_1_2"]);
  signOut();
  expect([storedKeys().length, reload.mock.calls.length]).toEqual([0, 2]);
});

it("the stored key is sent as Bearer, and a 401 returns to sign-in", async () => {
  local.set("atelier.session.key:/", "atk_1_2");
  const fetch = responds(200, '{"role":"view"}');
  await startSession();
  await getPicture("/image?key=1&expires=2&signature=3");
  const bearer = { authorization: "Bearer atk_1_2" };
  expect(fetch.mock.calls.map(([url, { headers }]) => [url, headers])).toEqual([
    ["/api/v1/auth/whoami", bearer],
    ["/image", bearer],
  ]);
  responds(401, "{}");
  await expect(getCluster()).rejects.toThrow();
  expect([may("view"), keyRejected.value, storedKeys().length]).toEqual([false, true, 0]);
});

it("a node without whoami is open", async () => {
  responds(404, "{}");
  await startSession();
  expect(may("admin")).toBe(true);
});

it("each role has its permissions", () => {
  const of = (role: string) => {
    caller.value = { role, anonymous: "none" };
    return (["generate", "view", "operate", "admin"] satisfies Permission[]).filter(may).join();
  };
  expect(["", "generate", "view", "operate"].map(of)).toEqual([
    "",
    "generate",
    "view",
    "generate,view,operate",
  ]);
});

it("an image needs the key unless its signature is fresh", () => {
  const urls = ["/a", "/a?expires=1000", "/a?expires=4600"];
  expect(urls.map((url) => needsKey(url, 1_000_000))).toEqual([true, true, false]);
});

it("events are reassembled from chunks", async () => {
  const chunks = [": ping\n\nevent: step\nid: 9-1\nda", "ta: {}\n", "\n"];
  responds(
    200,
    new ReadableStream({
      start(controller) {
        for (const chunk of chunks) controller.enqueue(new TextEncoder().encode(chunk));
        controller.close();
      },
    }),
  );
  const source = new KeyedEvents("/events");
  const heard: MessageEvent[] = [];
  source.addEventListener("step", (event) => heard.push(event as MessageEvent));
  await new Promise<void>((resolve) => (source.onerror = resolve));
  expect(heard.map(({ data, lastEventId }) => [data, lastEventId])).toEqual([["{}", "9-1"]]);
});

it("signing in under another name deletes the stored form", async () => {
  const formAfter = async (name: string) => {
    local.set("atelier.form", "{}");
    responds(200, JSON.stringify({ key: { name } }));
    await signIn("atk_1_2");
    return local.get("atelier.form");
  };
  await formAfter("app");
  expect([await formAfter("app"), await formAfter("shop")]).toEqual(["{}", undefined]);
});
