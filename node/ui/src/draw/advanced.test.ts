import { expect, it, onTestFinished } from "vitest";
import { job, takes } from "../fixtures";
import { en } from "../texts/en";
import { parameterRows } from "../viewer/parameter-rows";
import { upscaleFactorFor } from "./advanced";
import { type Besides, EMPTY, type Form, formFrom, formOf, orderOf } from "./order";
import { fromImport, fromJob, infotext } from "./parameters";
import { BUILT_TABLE, parameter, table } from "./table";

const current = takes({
  samplers: ["euler", "res_multistep", "dpmpp_2m_sde", "lcm"],
  schedulers: ["linear", "simple", "beta", "sgm_uniform"],
  controlnets: ["union", "tile"],
  upscale: true,
  noise: "torch",
});

const everything = {
  sampler: "res_multistep",
  scheduler: "sgm_uniform",
  shift: 3.5,
  noise: "torch",
  control: "union:0.8",
  control_start: 0.1,
  control_end: 0.9,
  control_preprocess: "canny",
  canny_low: 50,
  canny_high: 150,
  upscale: 1.5,
  upscale_strength: 0.4,
  upscale_steps: 3,
  upscale_sampler: "lcm",
  upscale_scheduler: "simple",
  upscale_control: "tile:1",
} as const;

function read(fields: Partial<Form> | null, besides: Partial<Besides> = {}) {
  const form = { ...EMPTY, prompt: "a cat", ...fields };
  return orderOf(form, en, { source: false, guidance: false, takes: current, ...besides });
}

function imported(fields: object, hasSource = false) {
  return fromImport({ prompt: "a cat", ...fields }, hasSource);
}

it("reuse copies every field, and editing or reloading the form keeps them", () => {
  const { order, faults } = read(fromJob(job(everything), 0), { controlImage: true });
  expect(faults).toEqual({});
  expect(order).toMatchObject(everything);
  const reloaded = formFrom(JSON.parse(JSON.stringify(formOf(order))));
  expect(read(reloaded, { controlImage: true }).order).toEqual(order);
});

it("reuse names philox, except to a node that does not know the field", () => {
  const reused = fromJob(job(), 0);
  expect(read(reused).order.noise).toBe("philox");
  expect(read(reused, { takes: undefined }).order.noise).toBe("philox");
  expect(read(reused, { takes: takes({ noise: "" }) }).order).not.toHaveProperty("noise");
});

it("the fields of a section that is off are neither checked nor sent", () => {
  const stale = { control_scale: "9", canny_low: "0", upscale_steps: "99", upscale_control: "x" };
  expect(read(stale)).toEqual(read({}));
});

it("a target size replaces the factor, and needs both sides", () => {
  const { order } = read(fromJob(job({ upscale_width: 1024, upscale_height: 768 }), 0));
  expect(order).toMatchObject({ upscale_width: 1024, upscale_height: 768 });
  expect(order).not.toHaveProperty("upscale");
  const { faults } = read({ upscale_by: "size", upscale_width: "1024" });
  expect(faults).toEqual({ upscale_height: "Final height: an integer from 64 to 2048." });
});

it("numbers out of range are reported at their fields", () => {
  const wrong = { shift: "0", control_scale: "0", canny_low: "1.5", upscale: "5" };
  const { faults } = read({ ...fromJob(job(everything), 0), ...wrong }, { controlImage: true });
  expect(Object.keys(faults)).toEqual(Object.keys(wrong));
});

it("what the cluster cannot do is a fault, not dropped", () => {
  const { faults } = read(fromJob(job(everything), 0), { controlImage: true, takes: takes() });
  expect(faults.sampler).toBe("Sampler: res_multistep is not available on this cluster.");
  expect(Object.keys(faults)).toEqual(expect.arrayContaining(["control", "upscale_by"]));
});

it("a ControlNet needs a control image, except for inpainting", () => {
  expect(read({ control: "union" }, { source: true }).faults).toHaveProperty("control_image");
  const { order, faults } = read({ control: "union" }, { source: true, mask: true });
  expect(faults).toEqual({});
  expect(order.control).toBe("union");
});

it("upscale only sends nothing of a first pass, and excludes a mask", () => {
  const only = fromJob(job({ image: "aa", upscale: 2, steps: 8, sampler: "lcm" }), 0);
  const { order } = read(only, { source: true });
  for (const name of ["strength", "steps", "sampler"]) expect(order).not.toHaveProperty(name);
  expect(formOf(order, true).upscale_only).toBe(true);
  expect(read(only, { source: true, mask: true }).faults).toHaveProperty("upscale_only");
  expect(read({ ...only, upscale_by: "" }, { source: true }).order.strength).toBe(0.6);
  const twoPasses = fromJob(job({ image: "aa", strength: 0.5, upscale: 2 }), 0);
  expect(read(twoPasses, { source: true }).order.strength).toBe(0.5);
});

it("the suggested factor keeps the image within 2048", () => {
  expect([512, 1248, 2048].map((side) => upscaleFactorFor(64, side))).toEqual([2, 1.64, 1]);
});

it("the copied text has the first pass's size", () => {
  const text = infotext(job({ ...everything, width: 64, height: 64 }), 0, 96, 96, "");
  expect(text).toContain("Size: 64x64");
  expect(text).toContain('ControlNet: "union:0.8"');
});

it("an imported request is sent again as it came", () => {
  expect(read(imported(everything), { controlImage: true }).order).toMatchObject(everything);
  expect(imported({ upscale: 2 }, true).upscale_only).toBe(true);
  expect(imported({ upscale: 2, strength: 0.5 }, true).upscale_only).toBe(false);
});

it("upscale only is a denoising strength of 0 in the text", () => {
  const text = infotext(job({ image: "aa", upscale: 2, upscale_strength: 0.3 }), 0, 96, 96, "");
  expect(text).toContain(
    "Denoising strength: 0, Hires resize: 96x96, Hires denoising strength: 0.3",
  );
});

it("an option that only the node knows is reused, checked, shown and imported", () => {
  const grain = { ...parameter("shift"), minimum: 0, maximum: 2, infotext_key: "Grain" };
  table.value = { ...BUILT_TABLE, options: { ...BUILT_TABLE.options, grain } };
  onTestFinished(() => {
    table.value = BUILT_TABLE;
  });
  const grainy = { ...job(), grain: 1.5 };
  expect(read(fromJob(grainy, 0)).order).toMatchObject({ grain: 1.5 });
  expect(read({ ...fromJob(grainy, 0), ...fromJob(job(), 0) }).order).not.toHaveProperty("grain");
  expect(parameterRows({ job: grainy }, en, current)).toContainEqual({
    label: "grain",
    value: "1.5",
  });
  expect(infotext(grainy, 0, 64, 64, "")).toContain("Grain: 1.5");
  expect(read(imported({ grain: 3 })).faults).toEqual({ grain: en.faultNumber("grain", 0, 2) });
});

it.each([...new Set(Object.values(BUILT_TABLE.options).map(({ group }) => group))])(
  "a new option of the group %s is reused",
  (group) => {
    const grain = { ...parameter("shift"), group };
    table.value = { ...BUILT_TABLE, options: { ...BUILT_TABLE.options, grain } };
    onTestFinished(() => {
      table.value = BUILT_TABLE;
    });
    const grainy = { ...job({ ...everything, image: "aa", strength: 0.5 }), grain: 1.5 };
    expect(read(fromJob(grainy, 0), { source: true }).order).toMatchObject({ grain: 1.5 });
  },
);
