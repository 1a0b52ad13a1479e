import { expect, it } from "vitest";
import { member } from "../fixtures";
import type { Member } from "../wire";
import { countByState, matching, workersOf } from "./workers";

type Report = NonNullable<Member["worker"]>;

function worker(node: number, report: Partial<Report> = {}, changes: Partial<Member> = {}): Member {
  const healthy: Report = {
    key: "rented",
    attached_to: 1,
    engine: "ready",
    detail: "",
    gpu: "A10G",
    restarts: 0,
    version: "0.3.0",
    unfit_engines: 0,
  };
  return member(node, {
    address: `worker://gpu-${node}`,
    labels: { "atelier/ephemeral": "true" },
    worker: { ...healthy, ...report },
    ...changes,
  });
}

const MEMBERS = [
  member(1),
  worker(2),
  worker(3, {}, { alive: false }),
  worker(4, { engine: "loading" }, { slots: 0 }),
  worker(5, { attached_to: 0 }),
  worker(6, { restarts: 3, key: "trial" }),
  worker(7, {}, { celsius: 91 }),
  worker(8, { unfit_engines: 1 }),
  worker(9, { engine: "unfit" }, { alive: false }),
];

it("faulty workers come first, and are counted by state", () => {
  const workers = workersOf(MEMBERS, true);
  expect(workers.map((it) => it.member.node)).toEqual([8, 9, 7, 6, 5, 4, 2, 3]);
  expect(countByState(workers).join(" ")).toBe(
    "unfit,2 hot,1 restarting,1 detached,1 loading,1 ready,1 gone,1",
  );
});

it("a worker on the CPU beside a GPU is not called ready", () => {
  const slow = worker(3, {}, { cpu_fallback: { cause: "driver", message: "" } });
  expect(workersOf([worker(2), slow], true).map((it) => it.state)).toEqual(["cpu", "ready"]);
});

it("a worker whose self-test suggests noise is not called ready", () => {
  const self_test_warning = { cause: "vae", direction_percent: 50, round_trip_db: 8 };
  const noisy = worker(3, {}, { self_test_warning });
  expect(workersOf([worker(2), noisy], true).map((it) => it.state)).toEqual(["suspect", "ready"]);
});

it("without a leader no worker is called gone", () => {
  expect(countByState(workersOf(MEMBERS, false))).toEqual([["unknown", 8]]);
});

it("a worker is found by its host or key", () => {
  const found = (search: string) =>
    matching(workersOf(MEMBERS, true), search).map((it) => it.member.node);
  expect([found(" GPU-4"), found("trial"), found("worker")]).toEqual([[4], [6], []]);
});
