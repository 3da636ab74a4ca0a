// Signatures and tokens, without a library.

import { createHmac } from "node:crypto";

export const hmac = (secret, data, encoding = "hex") => createHmac("sha256", secret).update(data).digest(encoding);

export function jwt(secret, claims, header) {
  const signed = [{ alg: "HS256", ...header }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${hmac(secret, signed, "base64url")}`;
}
