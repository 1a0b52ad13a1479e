import { expect, it } from "vitest";
import {
  diameterOf, effective, fromLevels, isMask, levelOf, percentOf, shownIn, toLevels, type Act,
} from "./mask";

it("a picture is shown in the middle of its box, as large as it fits", () => {
  const box = { left: 10, top: 20, width: 300, height: 100 };
  expect(shownIn(box, 200, 100)).toEqual({ left: 60, top: 20, width: 200, height: 100, scale: 1 });
  expect(shownIn(box, 32, 64)).toEqual({ left: 135, top: 20, width: 50, height: 100, scale: 1.5625 });
});

it("a brush is never thinner than a pixel", () => {
  expect([diameterOf(10, 200, 400), diameterOf(1, 16, 16)]).toEqual([20, 1]);
});

it("what clears or fills everything makes earlier acts void", () => {
  const stroke: Act = { kind: "stroke", erases: false, diameter: 3, points: [] };
  expect(effective([stroke, { kind: "none" }, stroke, { kind: "invert" }])).toEqual([
    { kind: "none" }, stroke, { kind: "invert" },
  ]);
  expect(effective([stroke])).toEqual([stroke]);
});

it("a mask is black and white without greys, and comes back as it was", () => {
  const painted = new Uint8ClampedArray([255, 45, 120, 200, 255, 45, 120, 90, 0, 0, 0, 0]);
  expect(toLevels(painted, false)).toBeCloseTo(1 / 3);
  expect([...painted]).toEqual([255, 255, 255, 255, 0, 0, 0, 255, 0, 0, 0, 255]);
  expect(fromLevels(painted)).toEqual({ share: 1 / 3, isSoft: false });
  expect([painted[3], painted[7], painted[11]]).toEqual([255, 0, 0]);
});

it("a mask's greys are kept", () => {
  const soft = new Uint8ClampedArray([0, 0, 0, 255, 90, 90, 90, 255, 255, 255, 255, 255]);
  expect(fromLevels(soft).isSoft).toBe(true);
  toLevels(soft, true);
  expect([soft[0], soft[4], soft[8]]).toEqual([0, 90, 255]);
});

it("a speck in a large photograph is a mask, and is not shown as nothing", () => {
  expect(isMask(0.00002)).toBe(true);
  expect([0, 0.00002, 0.256, 0.9999, 1].map(percentOf)).toEqual([0, 0.002, 26, 99, 100]);
});

it("all and nothing are no mask", () => {
  expect([0, 0.01, 0.99, 1].map(isMask)).toEqual([false, true, true, false]);
});

it("each strength has its meaning", () => {
  expect([0.001, 0.3, 0.31, 0.6, 0.8, 1].map(levelOf)).toEqual([0, 0, 1, 2, 3, 4]);
});
