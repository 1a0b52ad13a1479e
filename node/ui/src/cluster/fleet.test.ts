import { expect, it } from "vitest";
import { track, words } from "../draw/tracked";
import { job } from "../fixtures";
import { en } from "../texts/en";
import { zh } from "../texts/zh";
import type { Config } from "../wire";
import { limitKey } from "./cli";
import { limitOf } from "./fleet";

it("a queued job says why it waits", () => {
  const waiting = track("01J", job({ position: 2, waiting_reason: "no_worker" }));
  expect(words(waiting, en)).toBe("Queued 2nd, waiting for a worker to start");
  expect(words(waiting, zh)).toBe("排队中，第 2 位，正在等待工作节点启动");
});

it("a key's limits are the settings with its name", () => {
  const config = { settings: [{ key: "limits.images_per_day.app", value: 100 }] } as Config;
  expect(limitOf(config, "images_per_day", "app")).toBe(100);
  expect(limitOf(config, "jobs_per_minute", "app")).toBe(0);
  expect(limitOf(config, "images_per_day", "ap")).toBe(0);
  expect(limitKey("app", { jobs_per_minute: 0, images_per_day: 100 }, "")).toBe(
    "atelier key limit app --jobs-per-minute 0 --images-per-day 100",
  );
});
