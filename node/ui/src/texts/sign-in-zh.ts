/** The texts of signing in, in Chinese. */

import type { signInEn } from "./sign-in-en";

export const signInZh: typeof signInEn = {
  signIn: "登录",
  signOut: "退出登录",
  apiKey: "API 密钥",
  signInHint: "请输入管理员提供的 API 密钥。密钥会保留到退出登录或关闭最后一个标签页为止。",
  rememberKey: "在此设备上记住，关闭浏览器后仍保留",
  keyInvalid: "此密钥有误、已被吊销或已过期。",
  keyRejected: "你的密钥已过期或被吊销，请输入其他密钥。",
  keyUnencrypted: "此连接未加密，网络上的其他人可以读取密钥。",
  signedInAs: (name, role) => `${name}（角色 ${role}）`,
};
