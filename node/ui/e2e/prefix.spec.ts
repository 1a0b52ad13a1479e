import { expect, test } from "./production";
import { smoke } from "./test";

test(
  "nginx serves the UI and the API only under its prefix",
  smoke,
  async ({ page, cluster, signIn, api, request }) => {
    await page.goto(cluster.proxy);
    await expect(page).toHaveURL(`${cluster.proxy}/`);
    await signIn(page, "generate");
    const order = { prompt: "a cat", steps: 1, wait: true };
    const { url } = (await (await api("generate", "/api/v1/jobs", order)).json()).images[0];
    expect(url).toMatch(/^\/atelier\/api\//);
    expect((await request.get(new URL(url, cluster.proxy).href)).status()).toBe(200);
    expect((await request.get(new URL("/livez", cluster.proxy).href)).status()).toBe(404);
  },
);

test("a job id that is resent through nginx is the same job", smoke, async ({ api }) => {
  const order = { id: "01ARZ3NDEKTSV4RRFFQ69G5FAV", prompt: "a cat", steps: 1 };
  const { id, seed, log_index } = await (await api("generate", "/api/v1/jobs", order)).json();
  expect(id).toBe(order.id);
  const repeat = await api("generate", "/api/v1/jobs", order);
  expect(await repeat.json()).toMatchObject({ id, seed, log_index });
});
