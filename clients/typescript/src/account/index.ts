// The public names of `quorate/account`.

export { Account, type AccountOptions, type AccountState } from "./account.js";
