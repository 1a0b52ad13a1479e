/** What the toy model can generate. A test holds the words to its vocabulary. Pure. */

import type { Order, Takes } from "../wire";

/** The start of the toy's version id, a digest of its files, which is part of its label. */
const TOY_ID = "b26eaae0";
export const TOY_SIDE = 128;

export const TOY_WORDS = {
  en: {
    icons: [
      "a cat, a dog, a frog, a penguin, a fish, a butterfly, an apple, a banana",
      "a strawberry, a mushroom, a flower, a tree, a cactus, a house, a car, a boat",
      "a rocket, a sun, a moon, a star, a heart, an umbrella, a ball, a gift",
      "a robot, a snowman, a rainbow, a cake, a bell, a crown, a pumpkin, a train",
    ].flatMap((line) => line.split(", ")),
    colours: ["white", "black", "grey", "red", "yellow", "green", "blue", "purple"],
    places: ["on the left", "in the centre", "on the right"],
  },
  zh: {
    icons: [
      "猫, 狗, 青蛙, 企鹅, 鱼, 蝴蝶, 苹果, 香蕉, 草莓, 蘑菇, 花",
      "树, 仙人掌, 房子, 汽车, 帆船, 火箭, 太阳, 月亮, 星星, 爱心, 雨伞",
      "球, 礼物, 机器人, 雪人, 彩虹, 蛋糕, 铃铛, 皇冠, 南瓜, 火车",
    ].flatMap((line) => line.split(", ")),
    colours: ["白色", "黑色", "灰色", "红色", "黄色", "绿色", "蓝色", "紫色"],
    places: ["左边", "中间", "右边"],
  },
};

export function isToy({ model }: Pick<Takes, "model">): boolean {
  return model?.includes(`@${TOY_ID}`) ?? false;
}

/** Says whether a request has a pass at another size. `image` gives the size if it names none. */
export function hasUnknownSize(
  order: Order,
  image: { width: number; height: number } | null,
): boolean {
  const first = [order.width ?? image?.width, order.height ?? image?.height];
  const sides = [...first, order.upscale_width, order.upscale_height];
  const hasMargin = Object.entries(order).some(([name, it]) => name.startsWith("outpaint_") && it);
  if (hasMargin || (order.upscale ?? 1) > 1) return true;
  return sides.some((side) => (side ?? TOY_SIDE) !== TOY_SIDE);
}

/** `pick` chooses one of the words. */
export function toyPrompt(language: "en" | "zh", pick: (words: string[]) => string): string {
  const { icons, colours, places } = TOY_WORDS[language];
  const [icon, colour, place] = [icons, colours, places].map(pick);
  return language === "zh"
    ? `${colour}背景${place}的${icon}`
    : `${icon} ${place} on a ${colour} background`;
}
