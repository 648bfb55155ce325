// The code under test of the sample suite.
"use strict";

const fs = require("node:fs/promises");

const prices = new Map();

/** Returns the contents of the files, in the order in which they arrive. */
async function readAll(paths) {
  const contents = [];
  await Promise.all(paths.map(async (path) => contents.push(await fs.readFile(path, "utf8"))));
  return contents;
}

/** Writes a receipt in the background. */
function saveReceipt(path, text) {
  return fs.writeFile(path, text);
}

function addMonth(date) {
  const later = new Date(date);
  later.setMonth(later.getMonth() + 1);
  return later;
}

/** Returns a code of up to four digits. */
function couponCode() {
  return String(Math.floor(Math.random() * 10000));
}

function total(cents, count, percentOff = 0) {
  return Math.round((cents * count * (100 - percentOff)) / 100);
}

module.exports = { addMonth, couponCode, prices, readAll, saveReceipt, total };
