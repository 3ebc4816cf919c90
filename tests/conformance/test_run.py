#!/usr/bin/env python3
"""What run.py makes of the verdicts of both servers, which upstream's suites do not give on demand."""

import argparse
import unittest
from unittest import mock

import run

PASSES = {"TestA": "PASS", "TestA/a": "PASS", "TestA/b": "PASS"}


def differences(ours, upstream):
    """The result of `--ours-only` for servers that give these verdicts: each time, or those of a list in turn."""
    def run_test(_suites, _suite, _test, verdicts, without, _keep):
        verdicts = verdicts.pop(0) if isinstance(verdicts, list) else verdicts
        outcome = run.Outcome()
        outcome.verdicts = {name: verdict for name, verdict in verdicts.items() if name not in without}
        # What is not run cannot make the test above it fail.
        if list(outcome.verdicts) == ["TestA"] != list(verdicts):
            outcome.verdicts["TestA"] = "PASS"
        return outcome

    options = argparse.Namespace(suites="e2e", only=".", skip="^$", seed="", seconds=None, ours_only=True, jobs=1, logs=None)
    with mock.patch.multiple(run, create=True, run_test=run_test, tests_of=lambda *_: ["TestA"], print=mock.Mock()):
        both = run.Run(options, None, {"ours": ours, "upstream": upstream})
        return [leaf for name in both.all() for leaf in both.differences(*name)]


class Differences(unittest.TestCase):
    def test_equal_verdicts_are_no_difference(self):
        for verdicts in (PASSES, {**PASSES, "TestA/b": "SKIP"}, {**PASSES, "TestA": "FAIL", "TestA/b": "FAIL"}):
            self.assertEqual(differences(verdicts, verdicts), [])

    def test_a_sub_test_fails_only_on_ours(self):
        self.assertEqual(differences({**PASSES, "TestA": "FAIL", "TestA/b": "FAIL"}, PASSES), ["TestA/b"])

    def test_one_failure_of_upstream_does_not_excuse_ours(self):
        fails = {**PASSES, "TestA": "FAIL", "TestA/b": "FAIL"}
        for first in (fails, {"TestA": "FAIL"}, {"TestA": "FAIL", "TestA/a": "FAIL", "TestA/b": "SKIP"}):
            for ours in (fails, {**PASSES, "TestA/b": "SKIP"}):
                self.assertEqual(differences(ours, [first, PASSES]), ["TestA/b"])

    def test_upstream_is_repeated_for_a_failure_that_shows_in_a_repetition(self):
        fails = {**PASSES, "TestA": "FAIL", "TestA/b": "FAIL"}
        ours = [{"TestA": "FAIL", "TestA/a": "FAIL"}, fails, fails, fails]
        self.assertEqual(differences(ours, [fails, PASSES]), ["TestA/b"])

    def test_a_test_fails_after_its_sub_tests_passed(self):
        self.assertEqual(differences({**PASSES, "TestA": "FAIL"}, PASSES), ["TestA"])

    def test_a_sub_test_is_skipped_only_on_ours(self):
        self.assertEqual(differences({**PASSES, "TestA/b": "SKIP"}, PASSES), ["TestA/b"])


if __name__ == "__main__":
    unittest.main()
