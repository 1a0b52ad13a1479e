import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { apiKey } from "./access";
import { cancelJob, getCluster, reachable, whoAmI } from "./api";
import { movedTo, otherNodes } from "./nodes";

const NODES = "https://b:7860 https://c:7860 javascript:alert(1)";
let requests: { url: string; hasKey: boolean }[];

/** Only these origins respond; the empty one is the page's own. */
function respondAt(origins: string[], headers: Record<string, string> = {}): void {
  requests = [];
  vi.stubGlobal("fetch", async (url: string, options: { headers?: object }) => {
    requests.push({ url, hasKey: "authorization" in (options.headers ?? {}) });
    if (!origins.some((origin) => url.startsWith(`${origin}/`))) throw new TypeError("failed");
    return new Response("{}", { headers });
  });
}

beforeEach(() => {
  vi.useFakeTimers();
  vi.stubGlobal("location", { origin: "https://a:7860", pathname: "/" });
  apiKey.value = "atk_secret";
  movedTo.value = "";
});

afterEach(() => {
  vi.runAllTimers();
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

it("a read continues at the first listed node that responds, and only that one gets the key", async () => {
  respondAt([""], { "x-atelier-nodes": NODES });
  await whoAmI();
  expect(otherNodes.value).toEqual(["https://b:7860", "https://c:7860"]);

  respondAt(["https://c:7860"]);
  await getCluster();
  expect(requests.filter(({ hasKey }) => hasKey).map(({ url }) => url)).toEqual([
    "/api/v1/cluster",
    "https://c:7860/api/v1/cluster",
  ]);
  expect([movedTo.value, reachable.value]).toEqual(["https://c:7860", true]);
});

it("a write without an idempotency key is not repeated", async () => {
  otherNodes.value = ["https://b:7860"];
  respondAt(["https://b:7860"]);
  await expect(cancelJob("1")).rejects.toThrow();
  expect(requests.filter(({ hasKey }) => hasKey)).toHaveLength(1);
});

it("behind a load balancer, the page tries no other node", async () => {
  respondAt([""]);
  await whoAmI();

  respondAt(["https://b:7860"]);
  await expect(getCluster()).rejects.toThrow();
  expect(requests).toHaveLength(1);
});
