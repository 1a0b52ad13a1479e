/** The texts of signing in, in English. */

export const signInEn = {
  signIn: "Sign in",
  signOut: "Sign out",
  apiKey: "API key",
  signInHint:
    "Enter an API key from your administrator. It is kept until you sign out or close the last tab.",
  rememberKey: "Remember on this device, also after the browser is closed",
  keyInvalid: "This key is wrong, revoked or expired.",
  keyRejected: "Your key has expired or was revoked. Enter another one.",
  keyUnencrypted: "This connection is not encrypted, so others on the network can read the key.",
  signedInAs: (name: string, role: string) => `${name} (${role})`,
};
