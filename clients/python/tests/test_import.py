"""The modules that the package loads before its first call."""

import subprocess
import sys
import unittest


class Import(unittest.TestCase):
    def test_the_transport_is_loaded_before_a_call_can_race_with_a_fork(self) -> None:
        program = "import sys, quorate; print('httpcore' in sys.modules)"
        printed = subprocess.check_output([sys.executable, "-c", program], text=True)
        self.assertEqual(printed, "True\n")
