import { expect, it } from "vitest";
import { job } from "../fixtures";
import { en } from "../texts/en";
import { EMPTY, type Form, orderOf } from "./order";
import { fromJob } from "./parameters";
import { keepsSize } from "./source-options";

function read(fields: Partial<Form>, images: { source?: boolean; mask?: boolean }) {
  const form = { ...EMPTY, prompt: "a cat", ...fields };
  const { order, faults } = orderOf(form, en, { source: true, guidance: false, ...images });
  return { order: JSON.parse(JSON.stringify(order)), faults };
}

it("reuse restores every option of the input image, and denoise replaces strength", () => {
  const options = {
    denoise: 0.15,
    mask_mode: "soft",
    mask_blur: 12,
    mask_area: "masked",
    mask_padding: 64,
    outpaint_left: 1,
    outpaint_top: 2,
    outpaint_right: 3,
    outpaint_bottom: 4,
  } as const;
  const fields = fromJob(job({ ...options, image: "a", mask: "b" }), 0);
  const { order, faults } = read(fields, { mask: true });
  expect([order, faults]).toEqual([expect.objectContaining(options), {}]);
  expect(order).not.toHaveProperty("strength");
});

it("an option is sent only with what it applies to", () => {
  const stale = { mask_mode: "soft", mask_blur: "8", mask_area: "masked", mask_padding: "9" };
  expect(read(stale, {})).toEqual(read({}, {}));
  expect(read({ mask_padding: "9" }, { mask: true })).toEqual(read({}, { mask: true }));
  const without = { source: false };
  expect(read({ denoise: "0.5", outpaint_top: "8" }, without)).toEqual(read({}, without));
  expect(read({ outpaint_top: "9999" }, {}).faults).toHaveProperty("outpaint_top");
});

it("outpainting and ControlNet inpainting start at strength 1, unless a job had another", () => {
  const strength = (fields: Partial<Form>, mask: boolean) => read(fields, { mask }).order.strength;
  expect([strength({}, true), strength({ control: "union" }, false)]).toEqual([0.6, 0.6]);
  expect(strength({ control: "union" }, true)).toBe(1);
  expect(strength({ outpaint_left: "64" }, false)).toBe(1);
  const reused = fromJob(job({ image: "a", mask: "b", control: "union:1", strength: 0.6 }), 0);
  expect(strength(reused, true)).toBe(0.6);
});

it("a mask without a size keeps the input's size, also when its job is reused", () => {
  const open = { width: "", height: "" };
  expect([keepsSize(open, true), keepsSize(open, false), keepsSize({ width: "64" }, true)]).toEqual(
    [true, false, false],
  );
  const large = {
    image: "a",
    mask: "b",
    width: 2048,
    height: 1536,
    result_width: 4000,
    result_height: 3000,
  };
  expect(fromJob(job(large), 0)).toMatchObject(open);
  expect(fromJob(job({ ...large, mask_area: "masked" }), 0)).toMatchObject({ width: "2048" });
});
