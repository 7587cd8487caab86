"""Encrypt numbers with FF1, the format-preserving mode of AES (NIST SP 800-38G, algorithm 7).

A numeral string is handled as the integer that it spells. Numbers are encrypted in batches, since
a call to AES costs far more than a block does.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Sequence

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

ROUNDS, BLOCK = 10, 16
# FF1 needs a hundred values at least, which two numerals of the smallest radix give.
MIN_RADIX, MAX_RADIX = 10, 2**16


class FF1:
    """FF1 under one AES key and one tweak."""

    def __init__(self, key: bytes, tweak: bytes) -> None:
        self._aes = Cipher(algorithms.AES(key), modes.ECB()).encryptor().update  # noqa: S305  # FF1 is built on the bare block cipher
        self._tweak = tweak

    def permute(self, numbers: Sequence[int], size: int) -> list[int]:
        """Permute ``range(size)``: a result outside it is encrypted again (cycle walking)."""
        radix = max(math.isqrt(size - 1) + 1, MIN_RADIX)
        length = 2
        if radix > MAX_RADIX:
            radix = 2
            length = (size - 1).bit_length()
        results = list(numbers)
        pending = list(range(len(numbers)))
        while pending:
            encrypted = self.encrypt([results[index] for index in pending], radix, length)
            for index, number in zip(pending, encrypted, strict=True):
                results[index] = number
            pending = [index for index in pending if results[index] >= size]
        return results

    def encrypt(self, numbers: Sequence[int], radix: int, length: int) -> list[int]:
        """Encrypt strings of ``length`` numerals; u, v, b and d are named as in the standard."""
        u = length // 2
        v = length - u
        left_size, right_size = radix**u, radix**v
        b = ((right_size - 1).bit_length() + 7) // 8
        d = 4 * ((b + 3) // 4) + 4
        header = bytes([1, 2, 1]) + radix.to_bytes(3)
        header += struct.pack(">BBII", ROUNDS, u % 256, length, len(self._tweak))
        header += self._tweak + bytes(-(len(self._tweak) + b + 1) % BLOCK)
        lefts = [number // right_size for number in numbers]
        rights = [number % right_size for number in numbers]
        for step in range(ROUNDS):
            size = right_size if step % 2 else left_size
            addends = self._expand(self._macs(header + bytes([step]), rights, b), d)
            sums = [(left + addend) % size for left, addend in zip(lefts, addends, strict=True)]
            lefts, rights = rights, sums
        return [left * right_size + right for left, right in zip(lefts, rights, strict=True)]

    def _macs(self, prefix: bytes, numbers: Sequence[int], width: int) -> bytes:
        """Return, end to end, the CBC-MAC of the prefix followed by each number."""
        if width > BLOCK:
            return b"".join(self._mac(prefix + number.to_bytes(width)) for number in numbers)
        # The messages differ only in their last block, so the others are encrypted once.
        message = prefix + bytes(width)
        common = int.from_bytes(self._mac(message[:-BLOCK])) ^ int.from_bytes(message[-BLOCK:])
        return self._aes(b"".join([(common ^ number).to_bytes(BLOCK) for number in numbers]))

    def _mac(self, message: bytes) -> bytes:
        state = bytes(BLOCK)
        for start in range(0, len(message), BLOCK):
            block = int.from_bytes(state) ^ int.from_bytes(message[start : start + BLOCK])
            state = self._aes(block.to_bytes(BLOCK))
        return state

    def _expand(self, macs: bytes, width: int) -> list[int]:
        """Return a number of ``width`` bytes for each MAC (steps 6.iii and 6.iv)."""
        starts, from_bytes = range(0, len(macs), BLOCK), int.from_bytes
        if width <= BLOCK:
            return [from_bytes(macs[start : start + width]) for start in starts]
        numbers, counters = [], range(1, math.ceil(width / BLOCK))
        for start in starts:
            mac = macs[start : start + BLOCK]
            blocks = b"".join((from_bytes(mac) ^ counter).to_bytes(BLOCK) for counter in counters)
            numbers.append(from_bytes((mac + self._aes(blocks))[:width]))
        return numbers
