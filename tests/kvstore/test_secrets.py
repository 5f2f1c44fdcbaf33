"""A token's secret stays out of logs and tracebacks."""

import kvstore as kv


def test_the_repr_of_a_token_omits_its_secret():
    token = kv.Token("reader", secret="hunter2")

    assert "reader" in repr(token)
    assert "hunter2" not in repr(kv.SetToken(token))
    assert token != kv.Token("reader", secret="other")
