"""A proxy whose whole command line the test gives."""

from tests.lib.cluster import Member


class Proxy(Member):
    """It has only the flags that the test names, and runs in its own directory."""

    def __init__(self, cluster, name, *words):
        super().__init__(cluster, name)
        cluster.others.append(self)
        self.client_url = f"http://{self.address}"
        self.words = [word.format(self.address) for word in words]

    def args(self):
        return [self.target.program, *self.words]
